import { randomUUID } from "node:crypto";

import type { FastifyContextConfig, FastifyRequest } from "fastify";
import { Value } from "typebox/value";

import { canSeeSecrets, writeContext } from "#agent/api/http/caller-context.ts";
import { endIfDryRun } from "#agent/api/http/dry-run.ts";
import type { Queries } from "#agent/api/ports.ts";
import { INSTANCE_NAME_RULE, InstanceName } from "#shared/contract/manifest.ts";
import { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import type { InstanceDetail, InstanceSummary } from "#shared/contract/workloads.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { holdOfView, problemOf } from "#shared/instances/failover.ts";
import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import {
  instanceView,
  instanceViews,
  visibleHvparamsOf,
  visibleParamsOf,
  type InstanceView,
} from "#shared/instances/status-views.ts";
import { isFailing } from "#shared/issues/instance-failure.ts";
import { requireAddressTargets } from "#shared/manifest/address-targets.ts";
import { beforeReleaseSteps } from "#shared/manifest/before-release.ts";
import { creationOrder, defineInstance, describeInstance } from "#shared/manifest/instance-spec.ts";
import { requireReferences } from "#shared/manifest/workload-references.ts";
import { jobOfStages, requireJobFits } from "#shared/jobs/job-size.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { instanceNamed, resolveInstance } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { JOB_NOTE } from "./jobs.ts";
import { applyManifest } from "./manifest-applier.ts";
import { requireInstanceHost } from "./name-lookup.ts";
import { mountsOf } from "./volume-view.ts";
import { defineRoutes, orDeployer, READ_CLUSTER, WRITE } from "./route-access.ts";
import { chooseFromAllHosts, warningsOf, type Chosen } from "./backup-lookup.ts";
import type { BackupListing, Found } from "#agent/ports/backup-store.ts";
import { disksOfBackup, whyDisksDiffer } from "#shared/instances/saved-disks.ts";
import { keepsSavedSize, specFromSaved } from "#shared/manifest/saved-specs.ts";
import { hvparamsInEffect, parametersOf } from "#shared/model/hypervisor-parameters.ts";
import { whyNoBackups, type InstanceBackup } from "#shared/model/instance-backups.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import { incarnationTagOf } from "#shared/registry/queries/backup-ids.ts";
import { authenticationOf } from "#shared/registry/queries/usable-backups.ts";
import { cpuLimitOf } from "#shared/model/vcpus.ts";
import { healthWaitStages } from "#shared/instances/health-wait.ts";
import { describeHealth } from "#shared/model/health.ts";
import { namesOf, type Https } from "#shared/model/https.ts";
import { whySiteIsTaken } from "#shared/registry/queries/sites.ts";
import { requireCertificate } from "./https-certificates.ts";
import type { NativeDeps } from "./native-deps.ts";
import { backupIntervalOf } from "#shared/registry/queries/backup-intervals.ts";
import { reachOf } from "#agent/api/http/caller-reach.ts";
import { maskedValues, shownValues } from "#shared/model/workload-values.ts";

const READ_INSTANCES: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["instances", "members"], hasLiveData: true },
};

/** Routes that list, create and redefine instances. Other operations are in instance-operations.ts. */
export const instanceRoutes = defineRoutes("Instances", (route, deps) => {
  const { queries, jobs } = deps;

  route("GET /instances", orDeployer(READ_INSTANCES))
    .describe("listInstances", "List instances")
    .handle(async (request) => {
      const groups = scalingGroupNames(queries);
      const { hasInstance } = reachOf(request, queries.registry);
      const views = instanceViews(queries).filter(({ instance }) => hasInstance(instance));
      return { instances: views.map((view) => toSummary(queries, view, groups)) };
    });

  route("GET /instances/:instance", orDeployer(READ_INSTANCES))
    .describe("getInstance", "Get an instance")
    .handle(async (request) => toDetail(queries, instanceOfPath(queries, request), canSeeSecrets(request)));

  route("POST /instances", { ...WRITE, validatesDryRun: true })
    .describe("createInstance", "Create an instance, with the fields of a manifest")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { name, from, ...given } = request.body;
      const backup = from === undefined ? null : await requireInstanceBackup(deps, from);
      const spec = backup === null ? given : specFromSaved(queries.registry, savedSpecOf(backup), given);
      requireInstanceName(name);
      for (const field of ["host", "replica_host"] as const)
        spec[field] &&= requireInstanceHost(queries, spec[field]).name;
      requireReferences(queries, [], spec);
      requireAddressTargets(queries, [], spec);
      await queries.logins.awaitKey();
      const context = { view: queries, path: [], newUuid: () => randomUUID(), cipher: queries.logins.cipher };
      const instance = defineInstance(context, name, spec);
      if (instance.https !== undefined) requireFreeSite(deps, instance.uuid, instance.https);
      const order = creationOrder(context, instance, spec);
      const rule = backup && (whyNoBackups(instance) ?? whyDisksDiffer(disksOfBackup(backup), instance));
      if (rule !== null) throw new AppError("change_refused", { what: `create ${name}`, reason: rule });
      const { steps, locks } = planOnLeader(
        backup === null
          ? order
          : {
              ...order,
              what: "import_instance",
              where: { ...order.where, ignorePolicy: keepsSavedSize(given) },
              from: { peer: backup.peer, name: backup.id, isBackup: true, ...authenticationOf(backup) },
            },
      );
      const params = { instance_name: name, os_type: spec.image };
      const owner = { kind: "instance", id: instance.uuid, name } as const;
      const workload = {
        ...spec,
        ...pickFields(describeInstance(queries, instance), ["env", "files", "params"]),
      };
      const creation = jobOfStages({ name: "OP_INSTANCE_CREATE", params }, [
        { text: `run before_release of ${name}`, steps: beforeReleaseSteps(context, owner, workload) },
        { text: `create instance ${name}`, steps },
        ...healthWaitStages(queries, instance.health && instance.wanted === "up" ? [instance] : []),
      ]);
      requireJobFits(creation);
      endIfDryRun(request);
      const job = await jobs.submit({ ...creation, locks }, writeContext(request));
      reply.code(202);
      return { job, ...warningsOf(backup) };
    });

  route("PATCH /instances/:instance", orDeployer(WRITE))
    .describe("changeInstance", "Replace the given fields of an instance, as a manifest would")
    .about(`The instance restarts if it would not see the change otherwise. ${JOB_NOTE}`)
    .handle((request) => {
      const instance = instanceOfPath(queries, request);
      // The template follows from the instance, or from its first volume.
      const { disk_template: _kept, ...described } = describeInstance(queries, instance);
      const spec = { ...maskedValues(described), ...request.body };
      return applyManifest(deps, request, { manifest: { instances: { [instance.name]: spec } } });
    });
});

/** Throws at once for a site that the job would refuse. */
function requireFreeSite(deps: NativeDeps, uuid: string, https: Https): void {
  const reason = whySiteIsTaken(deps.queries.registry, uuid, https);
  if (reason !== null) throw new AppError("bad_request", { field: "https", rule: reason });
  requireCertificate(deps, [], https);
}

export function requireInstance({ registry }: Queries, text: string): Instance {
  const instance = resolveInstance(registry, text);
  if (instance === undefined) throw new AppError("instance_not_found", { instance: text });
  return instance;
}

/** Returns the instance that a request's path names, if it is within the caller's reach. */
export function instanceOfPath(
  queries: Queries,
  request: FastifyRequest & { readonly params: { readonly instance: string } },
): Instance {
  const { instance: text } = request.params;
  const reach = reachOf(request, queries.registry);
  const instance = resolveInstance(queries.registry, text);
  if (instance === undefined || !reach.hasInstance(instance)) reach.refuseDeployer(`instance ${text}`);
  return instance ?? requireInstance(queries, text);
}

export function requireInstanceName(name: string): string {
  if (Value.Check(InstanceName, name)) return name;
  throw new AppError("bad_request", { field: "name", rule: `must be ${INSTANCE_NAME_RULE}` });
}

/**
 * Finds a backup by id, or this cluster's newest one of a named, possibly deleted, VM. A deleted VM's whole name takes
 * precedence over another VM's short name. Rejects with `not_found`.
 */
export async function requireInstanceBackup(
  {
    queries,
    instanceBackups,
  }: { readonly queries: Queries; readonly instanceBackups?: BackupListing<InstanceBackup> },
  text: string,
): Promise<Chosen<InstanceBackup>> {
  const { registry } = queries;
  const [named, resolved] = [instanceNamed(registry, text), resolveInstance(registry, text)];
  const isOfCluster = (one: Found<InstanceBackup>) =>
    !one.isVolume && incarnationTagOf(registry, one) !== null;
  const backup = await chooseFromAllHosts(queries, instanceBackups, text, [
    (one) => isOfCluster(one) && one.instance === named?.uuid,
    (one) => isOfCluster(one) && one.name.toLowerCase() === text.toLowerCase(),
    (one) => isOfCluster(one) && one.instance === resolved?.uuid,
  ]);
  if (!backup.isVolume) return backup;
  throw new AppError("change_refused", {
    what: `restore ${backup.id} as an instance`,
    reason: "it is a backup of a named volume; use `muster volumes restore`",
  });
}

function savedSpecOf({ id, spec }: Found<InstanceBackup>): InstanceSpec {
  if (Value.Check(InstanceSpec, spec)) return spec;
  throw new AppError("bad_request", {
    field: "from",
    rule: `must be a backup that this version can read, unlike ${id}`,
  });
}

/** Maps the uuid of each instance in a scaling group to the group's name. */
function scalingGroupNames({ registry }: Queries): ReadonlyMap<string, string | undefined> {
  const { groupNodes, scalingGroups } = registry;
  return new Map(
    groupNodes.values().map((one) => [one.instance, scalingGroups.get(one.cluster ?? "")?.name]),
  );
}

function toSummary(
  queries: Queries,
  view: InstanceView,
  groups: ReturnType<typeof scalingGroupNames>,
): InstanceSummary {
  const { instance, host, status, report } = view;
  const { name, uuid, system: image, kind, memory, nics, wanted: state } = instance;
  const addresses = nics.flatMap(({ ip }) => ip ?? []);
  return {
    name,
    uuid,
    status,
    is_failing: isFailing(queries, view),
    ...(holdOfView(queries.registry, view) && { is_waiting: true }),
    ...(report?.health && { health: report.health.state }),
    state,
    host: host?.name ?? null,
    image,
    kind,
    scaling_group: groups.get(uuid) ?? null,
    memory_mb: memory.max,
    vcpus: cpuLimitOf(instance),
    addresses,
    port: report?.port ?? null,
  };
}

function toDetail(queries: Queries, instance: Instance, showsSecrets: boolean): InstanceDetail {
  const view = instanceView(queries, instance);
  const { disks, nics, replica, env = {}, tags } = instance;
  const { cipher } = queries.logins;
  const { end } = view.report ?? {};
  const volumes = mountsOf(instance);
  return {
    ...toSummary(queries, view, scalingGroupNames(queries)),
    problem: problemOf(queries.registry, view),
    disks_mb: disks.map(({ size }) => size),
    disk_template: instance.diskTemplate,
    ...(volumes.length > 0 && { volumes }),
    replica: replica
      ? {
          host: queries.registry.members.get(replica.host)?.name ?? null,
          is_current: replica.state !== "behind",
        }
      : null,
    nics: nics.map(({ mac, ip }) => ({ mac, ip })),
    env: (showsSecrets ? shownValues({ env }, cipher) : maskedValues({ env })).env,
    params: visibleParamsOf(instance, showsSecrets ? cipher : null),
    hvparams: visibleHvparamsOf(instance, showsSecrets),
    cpu_model: INSTANCE_KINDS[instance.kind].isVm ? parametersOf(hvparamsInEffect(instance)).cpu_type : null,
    backup_interval_h: backupIntervalOf(instance) || null,
    health_check: instance.health ? describeHealth(instance.health) : null,
    https_host: instance.https ? (namesOf(instance.https)[0] ?? null) : null,
    ...(instance.publish && { publish: instance.publish.map(String) }),
    tags,
    last_exit: end
      ? { reason: end.why, at_ms: end.at, output: end.said === "" ? [] : end.said.split("\n") }
      : null,
  };
}
