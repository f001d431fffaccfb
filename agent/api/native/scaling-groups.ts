import { randomUUID } from "node:crypto";

import type { FastifyContextConfig, FastifyReply, FastifyRequest } from "fastify";

import { writeContext } from "#agent/api/http/caller-context.ts";
import { endIfDryRun } from "#agent/api/http/dry-run.ts";
import type { Queries } from "#agent/api/ports.ts";
import type { ScalingGroupDetail, ScalingGroupSummary } from "#shared/contract/scaling-groups.ts";
import { clusterSubject, orderJobSpec, type ActionRequest } from "#shared/scaling-groups/action-job-specs.ts";
import { balancerAddressesOf } from "#shared/scaling-groups/balancer-backends.ts";
import { profilesColocatedWith } from "#shared/scaling-groups/colocation.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { holdOfView, problemOf } from "#shared/instances/failover.ts";
import { instanceViews, isRunning, type InstanceView } from "#shared/instances/status-views.ts";
import { pinImage } from "#shared/instances/image-offers.ts";
import { isFailing } from "#shared/issues/instance-failure.ts";
import { isRegistryStale, isResponding } from "#shared/issues/rule-types.ts";
import type { JobSpec } from "#shared/jobs/job-spec.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import {
  defineScalingGroup,
  describeScalingGroup,
  editableMapsOf,
  namedBindings,
  patchedScalingGroup,
} from "#shared/manifest/scaling-group-spec.ts";
import { requireAddressTargets } from "#shared/manifest/address-targets.ts";
import { requireReferences } from "#shared/manifest/workload-references.ts";
import { whyAddressIsNeeded } from "#shared/registry/queries/addresses.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { behaviorOf } from "#shared/registry/queries/group-behavior.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { type ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";

import { requireCertificate } from "./https-certificates.ts";
import { JOB_NOTE } from "./jobs.ts";
import { applyManifest } from "./manifest-applier.ts";
import { defineRoutes, OPERATE, orDeployer, READ_CLUSTER, WRITE } from "./route-access.ts";
import { healthCheckOf } from "#shared/scaling-groups/health-check.ts";
import { groupReasonOf, nodeReasonOf } from "#shared/scaling-groups/plain-reasons.ts";
import {
  creationJob,
  recoveryJob,
  resizeJob,
  restartJob,
  restoreJob,
  rollbackJob,
} from "#shared/manifest/group-jobs.ts";
import { describeReleases } from "#shared/manifest/release-history.ts";
import { isLeaving, isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import { templateListOf } from "#shared/registry/queries/publications.ts";
import { namesOf } from "#shared/model/https.ts";
import { describeHealth } from "#shared/model/health.ts";
import { groupStartSteps } from "#shared/instances/start-by-name.ts";
import { SCALING_GROUPS_TOPIC, GROUP_NODES_TOPIC } from "#shared/registry/tables.ts";
import { shortened } from "#shared/manifest/group-shorthand.ts";
import { rolloutProgressOf } from "#shared/scaling-groups/rollout-progress.ts";
import { submitJob } from "./submit-job.ts";
import { reachOf } from "#agent/api/http/caller-reach.ts";
import { maskedValues } from "#shared/model/workload-values.ts";

const READ_GROUPS: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: [SCALING_GROUPS_TOPIC, GROUP_NODES_TOPIC, "instances", "policies", "members"] },
};
const READ_RELEASES: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["releases", SCALING_GROUPS_TOPIC, "images", "secrets"], hasLiveData: true },
};
/** A shorter start of an ID can be a name, such as `db`, and would select another group once that one is deleted. */
const ID_PREFIX_CHARS_MIN = 8;
export const GROUP_PATH = {
  pathParams: {
    id: `Name or ID of a scaling group, or at least ${ID_PREFIX_CHARS_MIN} leading characters of the ID.`,
  },
};

/** Routes for scaling groups. Each change is a job that the Senlin API shows as an action. */
export const scalingGroupRoutes = defineRoutes("Scaling groups", (route, deps) => {
  const { queries, jobs } = deps;
  /** Submits the job of one action on a group. */
  const submit = async (
    request: FastifyRequest,
    reply: Pick<FastifyReply, "code">,
    { id }: Pick<ScalingGroup, "id">,
    specOf: (action: ActionRequest) => JobSpec,
    inputs = {},
  ) => {
    const action = randomUUID();
    const job = await jobs.submit(specOf({ action, cause: "RPC Request", inputs }), writeContext(request));
    reply.code(202);
    return { job, id, action };
  };

  route("GET /elastic-clusters", orDeployer(READ_GROUPS))
    .describe("listScalingGroups", "List scaling groups")
    .handle(async (request) => {
      const { scalingGroups, groupNodes } = queries.registry;
      const nodes = Map.groupBy(groupNodes.values(), ({ cluster }) => cluster);
      const groups = [...scalingGroups.values()]
        .filter(reachOf(request, queries.registry).hasGroup)
        .toSorted((a, b) => byText(a.name, b.name));
      const running = runningInstances(queries);
      return {
        elastic_clusters: groups.map((one) => toSummary(queries, one, nodes.get(one.id) ?? [], running)),
      };
    });

  route("GET /elastic-clusters/:id", orDeployer(READ_GROUPS))
    .describe("getScalingGroup", "Get a scaling group with its instances", GROUP_PATH)
    .handle(async (request) => toDetail(queries, requireGroup(queries, request)));

  route("GET /elastic-clusters/:id/releases", orDeployer(READ_RELEASES))
    .describe("listReleases", "List a scaling group's releases", GROUP_PATH)
    .about("A group that Senlin's actions manage has none.")
    .handle(async (request) => ({
      releases: describeReleases(queries, requireGroup(queries, request)),
    }));

  route("POST /elastic-clusters", { ...WRITE, validatesDryRun: true })
    .describe("createScalingGroup", "Create a scaling group, with the fields of a manifest")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { name, ...spec } = request.body;
      const { awaitKey, cipher } = queries.logins;
      await awaitKey();
      if (queries.registry.scalingGroups.values().some((one) => one.name === name))
        throw new AppError("elastic_refused", { reason: `scaling group ${name} already exists` });
      const group = defineScalingGroup(queries, [], spec, { before: null, reconciles: true, cipher });
      requireReferences(queries, [], group);
      requireAddressTargets(queries, [], group);
      if (group.https !== undefined) requireCertificate(deps, [], group.https);
      const owner = { id: randomUUID(), name, by: writeContext(request).by.name };
      return submit(request, reply, owner, (action) => {
        const creation = creationJob({ view: queries, owner, newUuid: randomUUID }, action, group);
        endIfDryRun(request);
        return creation;
      });
    });

  route("PATCH /elastic-clusters/:id", orDeployer(WRITE))
    .describe(
      "changeScalingGroup",
      "Replace the given fields of a scaling group, as a manifest would",
      GROUP_PATH,
    )
    .about(`A change of the instances' image, size or variables replaces them in batches. ${JOB_NOTE}`)
    .handle((request) => {
      const group = requireGroup(queries, request);
      const spec = patchedScalingGroup(maskedValues(describeScalingGroup(queries, group)), request.body);
      const manifest = { scaling_groups: { [group.name]: spec } };
      return applyManifest(deps, request, { manifest, isIndependent: isReconciled(group) });
    });

  route("POST /elastic-clusters/:id/rollback", orDeployer(WRITE))
    .describe("rollBackScalingGroup", "Undo the last update, or an unfinished one", GROUP_PATH)
    .about(`With \`to\`, rolls out that release of the group's history instead. ${JOB_NOTE}`)
    .handle(async (request, reply) => {
      const group = requireGroup(queries, request);
      const { name: by } = writeContext(request).by;
      const to = request.body?.to;
      const specOf = (action: ActionRequest) =>
        to === undefined
          ? rollbackJob(queries, action, group, by)
          : restoreJob(queries, action, group, { by, to });
      return submit(request, reply, group, specOf, { rollback: true });
    });

  route("POST /elastic-clusters/:id/start", OPERATE)
    .describe(
      "startScalingGroup",
      "Let a scaling group run in a rehearsal, or without its lost data",
      GROUP_PATH,
    )
    .about("The job does not wait for the instances.")
    .handle((request, reply) => {
      const group = requireGroup(queries, request);
      return submitJob(jobs, request, reply, {
        name: "SCALING_GROUP_START",
        params: { name: group.name },
        steps: groupStartSteps(queries.registry, group, { withoutData: request.body?.without_data }),
        result: null,
      });
    });

  route("POST /elastic-clusters/:id/restart", orDeployer(OPERATE))
    .describe("restartScalingGroup", "Restart the instances in batches, with the current secrets", GROUP_PATH)
    .about(`Instances with disks keep them. ${JOB_NOTE}`)
    .handle(async (request, reply) => {
      const group = requireGroup(queries, request);
      return submit(request, reply, group, (action) => restartJob(action, group), { restart: true });
    });

  route("POST /elastic-clusters/:id/resize", OPERATE)
    .describe("resizeScalingGroup", "Change the number of instances", GROUP_PATH)
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const group = requireGroup(queries, request);
      return submit(request, reply, group, (action) => resizeJob(queries, action, group, request.body.size));
    });

  route("POST /elastic-clusters/:id/recover", OPERATE)
    .describe("recoverScalingGroup", "Replace failed instances and create missing ones", GROUP_PATH)
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const group = requireGroup(queries, request);
      return submit(request, reply, group, (action) => recoveryJob(action, group));
    });

  route("DELETE /elastic-clusters/:id", WRITE)
    .describe("deleteScalingGroup", "Delete a scaling group with its instances and their disks", GROUP_PATH)
    .about(`Its other jobs are canceled. ${JOB_NOTE}`)
    .handle(async (request, reply) => {
      const group = requireGroup(queries, request);
      const profiles = profilesColocatedWith(queries.registry, "cluster", group.id);
      if (profiles.length > 0)
        throw new AppError("elastic_in_use", {
          what: `the scaling group ${group.name}`,
          by: `the profiles ${profiles.join(", ")}`,
        });
      const reason = whyAddressIsNeeded(queries.registry, group);
      if (reason !== null) throw new AppError("change_refused", { what: `delete ${group.name}`, reason });
      const submitted = await submit(request, reply, group, (action) =>
        orderJobSpec(action, clusterSubject(group), { what: "delete", isForced: false }),
      );
      const { key: _key, ...context } = writeContext(request);
      for (const { id, ops } of liveJobs(queries.registry))
        if (ops[0]?.params["cluster"] === group.id && id !== submitted.job) await jobs.cancel(id, context);
      return submitted;
    });
});

/** Returns the group that a request's path names, among those within the caller's reach. */
export function requireGroup(
  { registry }: Queries,
  request: FastifyRequest & { readonly params: { readonly id: string } },
): ScalingGroup {
  const { id: text } = request.params;
  const reach = reachOf(request, registry);
  const all = [...registry.scalingGroups.values()].filter(reach.hasGroup);
  const named = all.filter(({ id, name }) => id === text || name === text);
  const isPrefix = named.length === 0 && text.length >= ID_PREFIX_CHARS_MIN;
  const [found, other] = isPrefix ? all.filter(({ id }) => id.startsWith(text.toLowerCase())) : named;
  if (found === undefined) reach.refuseDeployer(`scaling group ${text}`);
  if (found === undefined) throw new AppError("not_found", { what: `the scaling group ${text}` });
  if (other === undefined) return found;
  throw new AppError("bad_request", {
    field: "id",
    rule: `${text} matches several scaling groups; use a whole ID`,
  });
}

function runningInstances(queries: Queries): ReadonlySet<string> {
  return new Set(
    instanceViews(queries).flatMap((view) =>
      isRunning(view) === true && view.host !== null && isResponding(queries.membership.view(view.host.peer))
        ? [view.instance.uuid]
        : [],
    ),
  );
}

/** Only a leader records the status of a group or node, so a stale registry says nothing about the present. */
function currentStatus(queries: Queries, status: string, reason: string) {
  return isRegistryStale(queries.status())
    ? {
        status: "unknown",
        reason: `this host has no quorum or is behind; the last known status is ${status}`,
      }
    : { status, reason };
}

function toSummary(
  queries: Queries,
  group: ScalingGroup,
  nodes: readonly GroupNode[],
  running: ReadonlySet<string>,
): ScalingGroupSummary {
  const { id, name, status, desired, minSize, maxSize } = group;
  const reason = groupReasonOf(group, nodes);
  return {
    id,
    name,
    ...currentStatus(queries, status, reason),
    size: desired,
    min: minSize,
    max: maxSize < 0 ? null : maxSize,
    instance_count: nodes.length,
    running_count: nodes.filter((node) => node.status === "active" && running.has(node.instance)).length,
  };
}

function toDetail(queries: Queries, group: ScalingGroup): ScalingGroupDetail {
  const { registry } = queries;
  const nodes = nodesOfCluster(registry, group.id);
  const own = nodes.flatMap((node) => registry.instances.get(node.instance) ?? []);
  const views = new Map(instanceViews(queries, own).map((view) => [view.instance.uuid, view]));
  const instances = nodes.map((node) => {
    const { name, status, port } = node;
    const view = views.get(node.instance);
    const { instance, host = null } = view ?? {};
    const isDraining = status === "active" && isLeaving(group, node);
    const address = host === null || port === null ? null : `${hostInUrl(host.addr)}:${port}`;
    return {
      name,
      ...currentStatus(queries, status, isDraining ? "Finishing its requests" : nodeReasonOf(node)),
      instance: instance?.uuid ?? null,
      host: host?.name ?? null,
      image: instance?.system ?? null,
      address,
      ...(view && { observed: toObserved(queries, view) }),
    };
  });
  const spec = editableMapsOf(queries, group);
  const written = shortened(spec).policies;
  const policies = [...namedBindings(queries, group)].map(([name, { policy, enabled }]) => ({
    name,
    type: policy.type,
    enabled,
    ...(!Object.hasOwn(written, name) && { is_implied: true as const }),
  }));
  const publish = templateListOf(registry, group, "publish").map(String);
  return {
    ...toSummary(queries, group, nodes, runningInstances(queries)),
    image: imageOf(queries, registry.profiles.get(group.profile)),
    previous_image: imageOf(queries, group.previous),
    health: healthCheckOf(registry, { cluster: group.id, profile: group.profile })?.http?.path ?? null,
    health_check: group.desiredState?.health ? describeHealth(group.desiredState.health) : null,
    ...(isReconciled(group) ? behaviorOf(group) : { exclusive: false }),
    https_host: group.desiredState?.https ? (namesOf(group.desiredState.https)[0] ?? null) : null,
    ...(publish.length > 0 && { publish }),
    addresses: balancerAddressesOf(queries, group).map(
      ({ address, port }) => `${hostInUrl(address)}:${port}`,
    ),
    memory_mb: own.reduce((sum, { memory }) => sum + memory.max, 0),
    vcpus: Math.round(own.reduce((sum, { vcpus }) => sum + vcpus, 0) * 100) / 100,
    rollout: rolloutProgressOf(registry, group, nodes),
    instances,
    policies,
    spec,
  };
}

function toObserved(queries: Queries, view: InstanceView) {
  const { name, wanted: state } = view.instance;
  const problem = problemOf(queries.registry, view);
  return {
    name,
    status: view.status,
    state,
    is_failing: isFailing(queries, view),
    ...(holdOfView(queries.registry, view) && { is_waiting: true as const }),
    problem,
  };
}

/** Muster's own profile type calls its image `system`; Senlin's types call it `image`. */
function imageOf(queries: Queries, profile: ScalingGroup["previous"]): string | null {
  const { system: imageName, image = imageName } = (profile?.spec["properties"] ?? {}) as Readonly<
    Record<string, unknown>
  >;
  return typeof image === "string" ? pinImage(queries, image).system : null;
}
