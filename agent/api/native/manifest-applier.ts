import { randomUUID } from "node:crypto";

import type { FastifyRequest } from "fastify";

import { fetchHostReports, withHostReports } from "#agent/api/data-loss-review.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { enforceReview, reportOf, reviewOf, type Outcome } from "#agent/api/http/dry-run.ts";
import type { Jobs, Principal, WriteContext } from "#agent/api/ports.ts";
import { validateSettingsIn } from "#agent/api/settings-changes.ts";
import { checkDocument } from "#shared/contract/check-document.ts";
import { Manifest, type AppliedManifest, type ManifestDiff } from "#shared/contract/manifest.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { requireJobFits } from "#shared/jobs/job-size.ts";
import { Prng } from "#shared/lib/prng.ts";
import { runTimeSliced } from "#shared/lib/time-slicing.ts";
import { invalid, type Draft } from "#shared/manifest/draft.ts";
import { APPLY_OPERATION, applyJobSpec, isApplying, planManifest } from "#shared/manifest/manifest.ts";
import { isSame } from "#shared/manifest/section.ts";
import { configurationLosses } from "#shared/planner/configuration-losses.ts";

import { requireImageSpace } from "./deployer-image-space.ts";
import { requireCertificate } from "./https-certificates.ts";
import { missingFiles, requireFiles } from "./images.ts";
import type { NativeDeps } from "./native-deps.ts";
import type { ImageSpec } from "#shared/contract/manifest-fields.ts";
import { sitesOf } from "#shared/registry/queries/sites.ts";
import { isPulledFrom } from "#shared/model/images.ts";
import { findImageVersion } from "#shared/registry/queries/images.ts";
import { allDatabases } from "#shared/registry/queries/databases.ts";
import { deployerOfCaller, reachOf } from "#agent/api/http/caller-reach.ts";
import { ownImageFilter } from "#shared/registry/deployers/own-images.ts";

const BARRIER_MS_MAX = 10_000;
/** How often a submission is repeated because another job took its ID. */
const RETRIES_MAX = 50;

type Deps = NativeDeps & { readonly jobs: Jobs };

interface Input {
  readonly manifest: unknown;
  readonly pulled?: Readonly<Record<string, ImageSpec>>;
  readonly prune?: boolean;
  readonly skip_unreachable?: boolean;
  /** Set if the manifest only changes one reconciled scaling group. That needs no other manifest to have ended. */
  readonly isIndependent?: boolean;
}

/** Waits for an up-to-date registry. */
export async function awaitCurrentRegistry({ registry }: Deps): Promise<void> {
  await registry.readBarrier({ timeoutMs: BARRIER_MS_MAX });
}

export async function diffManifest(deps: Deps, request: FastifyRequest, input: Input): Promise<ManifestDiff> {
  const draft = await plan(deps, writeContext(request), input);
  const missing = await missingFiles(deps.imageFiles, [
    ...newImagesOf(draft),
    ...namedImagesOf(draft, input),
  ]);
  return toDiff(draft, await outcomeOf(deps, draft), missing);
}

export async function applyManifest(
  deps: Deps,
  request: FastifyRequest,
  input: Input,
): Promise<AppliedManifest> {
  const { review: _review, acceptedLosses: _accepted, ...context } = writeContext(request);
  const draft = await plan(deps, context, input);
  const outcome = await outcomeOf(deps, draft);
  const diff = toDiff(draft, outcome, []);
  await requireFiles(deps.imageFiles, newImagesOf(draft));
  enforceReview(reviewOf(request), outcome);
  if (diff.changes.length === 0) return { ...diff, job: null };
  const job = input.isIndependent
    ? deps.jobs.submit(applyJobSpec(draft), context)
    : submit(deps, draft, context);
  return { ...diff, job: await job };
}

async function plan(deps: Deps, { by }: WriteContext, input: Input): Promise<Draft> {
  const { registry, queries, clock, settings } = deps;
  await awaitCurrentRegistry(deps);
  await queries.logins.awaitKey();
  const checked = checkDocument(Manifest, input.manifest);
  if ("problems" in checked) throw invalid(checked.problems[0]?.path ?? [], checked.problems[0]?.rule ?? "");
  const replicas = checked.value.databases ? allDatabases(registry.state).flatMap((one) => one.replicas) : [];
  const reports = await fetchHostReports(
    deps,
    replicas.map(({ uuid }) => uuid),
  );
  const clusterView = { registry: registry.state, membership: queries.membership };
  if (input.isIndependent !== true) requireNoOtherApply(deps, by, Infinity);
  const steps = planManifest({ clusterView, at: clock.now(), random: new Prng(0) }, checked.value, {
    by: by.name,
    deployer: deployerOfCaller(by),
    prunes: input.prune ?? false,
    pulled: input.pulled ?? {},
    newUuid: () => randomUUID(),
    parseSetting: (name, value) => settings.parse(name, value),
    reports,
    openLogins: queries.logins.open,
    cipher: queries.logins.cipher,
  });
  const draft = await runTimeSliced(steps, clock);
  requireJobFits(applyJobSpec(draft));
  const { deployer } = draft.options;
  if (deployer && newImagesOf(draft).length > 0) await requireImageSpace(deps, draft.state, deployer);
  const former = new Map(sitesOf(draft.before.registry).map(({ id, https }) => [id, https]));
  for (const { id, name, https, target } of sitesOf(draft.state))
    if (!isSame(https, former.get(id)))
      requireCertificate(deps, ["group" in target ? "scaling_groups" : "instances", name], https);
  await validateSettingsIn(
    deps,
    { before: draft.before.registry, after: draft.state },
    input.skip_unreachable ?? false,
  );
  return draft;
}

/** A plan assumes that no other manifest is applied before it, so the job must get exactly the next ID. */
async function submit(deps: Deps, draft: Draft, context: WriteContext): Promise<number> {
  for (let retries = 0; ; retries += 1) {
    requireNoOtherApply(deps, context.by, draft.before.registry.nextJobId);
    const expect = { topic: "jobs", id: String(deps.registry.state.nextJobId), version: 0 } as const;
    try {
      return await deps.jobs.submit(applyJobSpec(draft), { ...context, expect });
    } catch (error) {
      if (!isKind(error, "precondition_failed") || context.key !== undefined || retries === RETRIES_MAX)
        throw error;
    }
  }
}

/** Throws if a manifest is being applied, or was in a job from `sinceId` on. */
function requireNoOtherApply({ registry }: Deps, principal: Principal, sinceId: number): void {
  const other = registry.state.jobs
    .values()
    .find((job) => isApplying(job) || (job.ops[0]?.name === APPLY_OPERATION && job.id >= sinceId));
  if (other === undefined) return;
  const canWait = reachOf({ principal }, registry.state).hasJob(other);
  const reason = `job ${other.id} is applying another; try again ${canWait ? `after \`muster jobs wait ${other.id}\`` : "later"}`;
  throw new AppError("change_refused", { what: "apply the manifest", reason });
}

function newImagesOf({ before, state }: Draft) {
  return [...state.images.values()].flatMap(({ id, definition }) =>
    before.registry.images.has(id) ? [] : definition,
  );
}

/** Returns the images that a valid manifest defines or pulls. The hosts may have lost the files of an unchanged one. */
function namedImagesOf({ state, options: { deployer } }: Draft, { manifest, pulled = {} }: Input) {
  const defined = Object.keys((manifest as Manifest).images ?? {}).flatMap(
    (name) => findImageVersion(state, name) ?? [],
  );
  const ofPulls = Object.entries(pulled).flatMap(([reference, { file }]) =>
    [...state.images.values()].filter(
      ({ name, definition }) =>
        isPulledFrom(name, reference) &&
        typeof file === "object" &&
        definition.file?.checksum === file.checksum,
    ),
  );
  const isShown = deployer ? ownImageFilter(state, deployer) : () => true;
  return [...defined, ...ofPulls].filter(isShown).map(({ definition }) => definition);
}

async function outcomeOf(deps: Deps, { before, state, losses, changes }: Draft): Promise<Outcome> {
  const more = await withHostReports(deps, ({ isOverridden }) =>
    configurationLosses(before, state, isOverridden),
  );
  return {
    cluster: state.cluster,
    losses: [...losses.values(), ...more],
    changes: changes.map((change) => ({
      ...change,
      fields: change.fields.map(({ field, to }) => [field, to]),
    })),
  };
}

function toDiff({ changes, notes }: Draft, outcome: Outcome, missing: string[]): ManifestDiff {
  return { changes, ...reportOf(outcome), notes, missing_files: missing };
}
