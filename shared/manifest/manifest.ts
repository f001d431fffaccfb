import type { Manifest } from "#shared/contract/manifest.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { JobSpec } from "#shared/jobs/job-spec.ts";
import { stageStep } from "#shared/jobs/stages.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { MASK } from "#shared/lib/mask-secrets.ts";
import type { Steps } from "#shared/lib/time-slicing.ts";
import { sideEffectLoss } from "#shared/model/data-loss-warning.ts";
import type { PlanningContext } from "#shared/planner/job-planner.ts";
import { Draft, type ApplyOptions } from "./draft.ts";
import { certificateNotes, requireChallengePort } from "./site-certificates.ts";
import { outdatedSecretNotes } from "./outdated-secret-notes.ts";
import { retentionNotes } from "./retention-notes.ts";
import { compact, type ExportContext, type Section, type Values } from "./section.ts";
import {
  clusterSection,
  groupsSection,
  hostsSection,
  settingsSection,
} from "./sections/cluster-and-hosts.ts";
import { databasesSection } from "./sections/databases.ts";
import { imagesSection } from "./sections/images.ts";
import { instancesSection } from "./sections/instances.ts";
import { networksSection } from "./sections/networks.ts";
import { scalingGroupsSection } from "./sections/scaling-groups.ts";
import { applyDatabasesAndSharding, shardingSection } from "./sections/sharding.ts";
import { tasksSection } from "./sections/tasks.ts";
import { usersSection } from "./sections/users.ts";
import { applyWorkloads, requireTargetsStay } from "./workload-order.ts";
import {
  awaitBalancersSteps,
  changesBalancers,
  standingRejectionOf,
} from "#shared/scaling-groups/balancer-wait.ts";
import { waitStep } from "#shared/scaling-groups/reconciler/group-orders.ts";
import { awaitedStep } from "#shared/registry/queries/jobs.ts";
import { groupWaitOf } from "#shared/registry/queries/reconciled-groups.ts";
import { hasEnded, type Job } from "#shared/registry/records/job.ts";
import { noteDefaultMemory } from "./omitted-fields.ts";
import { addPulledImages } from "./pulled-images.ts";
import { withCreationBatches } from "#shared/planner/creation-batches.ts";
import { healthWaitStages } from "#shared/instances/health-wait.ts";
import { formatStagedChanges, stagedChanges } from "#shared/registry/queries/staged-changes.ts";
import { deployerManifest, requireOwnImages } from "./deployer-manifest.ts";
import { volumesSection } from "./sections/volumes.ts";
import { volumeNotes } from "./volume-notes.ts";

// Turns a manifest into one job, whose stages hold the same commands and orders that the APIs submit one by one.

export const APPLY_OPERATION = "APPLY";
/** Each existing object that changes needs a lock, and a job's record must hold them all. */
const LOCKS_MAX = 512;

/** Each section may refer to the earlier ones. Deletions come last, in reverse, so a failed job has deleted little. */
const SECTIONS: readonly Section[] = [
  clusterSection,
  groupsSection,
  hostsSection,
  settingsSection,
  networksSection,
  imagesSection,
  { ...databasesSection, apply: applyDatabasesAndSharding },
  shardingSection,
  volumesSection,
  instancesSection,
  { ...scalingGroupsSection, apply: applyWorkloads },
  tasksSection,
  usersSection,
];

/** Tries a manifest on a copy of the registry. Throws `bad_request` with the path of what the cluster would refuse. */
export function* planManifest(
  planning: PlanningContext,
  given: Manifest,
  options: ApplyOptions,
): Steps<Draft> {
  const draft = new Draft(planning, options);
  const { deployer } = options;
  if (deployer && options.prunes)
    throw new AppError("forbidden", { needs: "use --prune: a deployer deletes nothing" });
  const manifest = addPulledImages(draft, deployer ? deployerManifest(draft.state, given) : given);
  for (const section of SECTIONS) if (!section.followsRollouts) yield* section.apply?.(draft, manifest) ?? [];
  const { action, awaitedGroups: groups } = draft;
  const steps = changesBalancers(draft.before.registry, draft.state) ? awaitBalancersSteps(draft.view) : [];
  if (steps.length > 0) draft.stages.push({ text: "wait for the load balancers", steps });
  if (groups.size > 0)
    draft.stages.push({
      text: `wait for ${formatNameList([...groups.values()])}`,
      steps: [waitStep(action, [...groups.keys()])],
    });
  draft.stages.push(...healthWaitStages(draft.view, draft.awaitedInstances));
  for (const section of SECTIONS) if (section.followsRollouts) yield* section.apply?.(draft, manifest) ?? [];
  for (const section of SECTIONS.toReversed())
    if (options.prunes && manifest[section.key] !== undefined) yield* section.prune?.(draft, manifest) ?? [];
  if (options.prunes) requireTargetsStay(draft);
  guardOtherCluster(draft, manifest);
  requireChallengePort(draft);
  requireBalancers(draft, manifest);
  if (deployer) requireOwnImages(draft.before.registry, draft.state, deployer);
  noteDefaultMemory(draft, manifest);
  draft.notes.push(...volumeNotes(draft));
  draft.notes.push(...(deployer ? retentionNotes(draft) : clusterNotes(draft, manifest)));
  if (draft.locks.size <= LOCKS_MAX) return draft;
  const reason = `it changes more than ${LOCKS_MAX} existing objects; apply it in parts`;
  throw new AppError("change_refused", { what: "apply the manifest", reason });
}

/** Applying a manifest again must not succeed while HAProxy rejects it. A change may be the remedy. */
function requireBalancers(
  { before, changes }: Draft,
  { scaling_groups = {}, instances = {} }: Manifest,
): void {
  const isBalanced =
    Object.values(scaling_groups).some(({ port, https, policies }) => port ?? https ?? policies) ||
    Object.values(instances).some(({ https }) => https);
  const rejection = changes.length === 0 && isBalanced ? standingRejectionOf(before) : null;
  if (rejection !== null) throw new AppError("change_refused", rejection);
}

/** Most of these notes may name any object of the cluster. */
function clusterNotes(draft: Draft, { databases, sharding }: Manifest): string[] {
  const staged = (databases ?? sharding) === undefined ? [] : stagedNotes(draft);
  return [...staged, ...retentionNotes(draft), ...outdatedSecretNotes(draft), ...certificateNotes(draft)];
}

function stagedNotes({ before, options }: Draft): string[] {
  const changes = stagedChanges(before.registry, options.openLogins);
  if (changes.length === 0) return [];
  return [
    `The manifest is compared with what runs, not with these staged changes: ${formatStagedChanges(changes)}. See \`muster topology diff\`.`,
  ];
}

/** An export that deletes from another cluster has probably reached it by mistake. */
function guardOtherCluster(
  { state: { cluster }, changes, losses }: Draft,
  { exported_from: origin }: Manifest,
): void {
  if (origin === undefined || origin.id === cluster?.id) return;
  if (!changes.some(({ action }) => action === "delete") && !losses.values().some(({ of }) => of === "data"))
    return;
  const text = `The file was exported from another cluster, ${origin.name}, and deletes from ${cluster?.name}. If it now describes this cluster, remove its exported_from.`;
  losses.set(text, sideEffectLoss(text));
}

export function applyJobSpec({ action, changes, stages, locks }: Draft): JobSpec {
  return {
    ops: [
      {
        name: APPLY_OPERATION,
        params: { id: action, changes: changes.length, first_change: stages[0]?.text ?? null },
        steps: [stageStep(0), { do: "answer", result: null }],
      },
    ],
    stages: withCreationBatches(stages),
    locks: [...locks].map((object) => ({ object })),
  };
}

/** Whether a manifest's job may still change something. One that only waits for scaling groups does not. */
export function isApplying(job: Job): boolean {
  const steps = job.ops[0]?.steps ?? [];
  const onlyWaits =
    groupWaitOf(awaitedStep(job)) !== null && steps.slice(1).every((step) => step.do === "answer");
  return job.ops[0]?.name === APPLY_OPERATION && !hasEnded(job) && !onlyWaits;
}

/** Describes a cluster. `notes` name what an empty cluster needs besides the manifest. */
export function exportManifest(
  view: ClusterView,
  options: Pick<ExportContext, "showsSecrets" | "openLogins" | "cipher">,
): { readonly manifest: Values; readonly notes: string[] } {
  const notes: string[] = [];
  const { cluster } = view.registry;
  const manifest = compact({
    exported_from: cluster !== null ? { name: cluster.name, id: cluster.id } : null,
    ...Object.fromEntries(SECTIONS.map((one) => [one.key, one.export({ ...options, view, notes })])),
  });
  const secrets = [...view.registry.secrets.keys()].toSorted(byText);
  if (secrets.length > 0)
    notes.push(`Secrets are omitted; on another cluster, first set ${formatNameList(secrets)}.`);
  if (JSON.stringify(manifest).includes(MASK))
    notes.push("Values that look like passwords are masked; --with-secrets includes them.");
  return { manifest, notes };
}
