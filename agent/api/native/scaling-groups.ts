import { randomUUID } from "node:crypto";

import type { FastifyContextConfig, FastifyReply, FastifyRequest } from "fastify";

import { writeContext } from "#agent/api/http/caller-context.ts";
import type { Queries } from "#agent/api/ports.ts";
import type { ScalingGroupDetail, ScalingGroupSummary } from "#shared/contract/scaling-groups.ts";
import { clusterSubject, orderJobSpec, type ElasticOrder } from "#shared/elastic/action-job-specs.ts";
import { balancerAddressesOf } from "#shared/elastic/balancer-backends.ts";
import { profilesColocatedWith } from "#shared/elastic/colocation.ts";
import { computeResize, exactSize } from "#shared/elastic/resize-calculation.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { instanceViews, isRunning } from "#shared/instances/status-views.ts";
import { pinImage } from "#shared/instances/image-offers.ts";
import { isRegistryStale, isResponding } from "#shared/issues/rule-types.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import {
  defineScalingGroup,
  describeScalingGroup,
  editableMapsOf,
  groupCreation,
  namedBindings,
  previousProfileCreation,
} from "#shared/manifest/scaling-group-spec.ts";
import { stepsOf } from "#shared/manifest/section.ts";
import { requireReferences } from "#shared/manifest/workload-references.ts";
import { nodesOfCluster, plainReasonOf } from "#shared/registry/queries/elastic-clusters.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { ROLLOUTS_SINCE, type ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import { SECRETS_SINCE } from "#shared/registry/records/secret.ts";
import { requireRulesLevel } from "#shared/registry/rules-level-requirements.ts";

import { JOB_NOTE } from "./jobs.ts";
import { applyManifest } from "./manifest-applier.ts";
import { defineRoutes, OPERATE, READ_CLUSTER, WRITE } from "./route-access.ts";

const READ_GROUPS: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["elasticClusters", "elasticNodes", "instances", "policies", "members"] },
};
const GROUP_PATH = { pathParams: { id: "Name, ID or start of the ID of a scaling group." } };

/** Routes for scaling groups. Each change is a job that the Senlin API shows as an action. */
export const scalingGroupRoutes = defineRoutes("Scaling groups", (route, deps) => {
  const { queries, jobs } = deps;
  const submit = async (
    request: FastifyRequest,
    reply: Pick<FastifyReply, "code">,
    group: Pick<ElasticCluster, "id" | "name" | "timeoutS">,
    order: ElasticOrder,
    before: readonly StepSpec[] = [],
  ) => {
    const action = randomUUID();
    // The only update that is not applied as a manifest is a rollback. The input gives its job a title.
    const inputs = order.what === "update" ? { rollback: true } : {};
    const spec = orderJobSpec({ action, cause: "RPC Request", inputs }, clusterSubject(group), order, before);
    const job = await jobs.submit(spec, writeContext(request));
    reply.code(202);
    return { job, id: group.id, action };
  };

  route("GET /elastic-clusters", READ_GROUPS)
    .describe("listScalingGroups", "List scaling groups")
    .handle(async () => {
      const { elasticClusters, elasticNodes } = queries.registry;
      const nodes = Map.groupBy(elasticNodes.values(), ({ cluster }) => cluster);
      const groups = [...elasticClusters.values()].toSorted((a, b) => byText(a.name, b.name));
      const running = runningInstances(queries);
      return {
        elastic_clusters: groups.map((one) => toSummary(queries, one, nodes.get(one.id) ?? [], running)),
      };
    });

  route("GET /elastic-clusters/:id", READ_GROUPS)
    .describe("getScalingGroup", "Get a scaling group with its instances", GROUP_PATH)
    .handle(async ({ params }) => toDetail(queries, requireGroup(queries, params.id)));

  route("POST /elastic-clusters", WRITE)
    .describe("createScalingGroup", "Create a scaling group, with the fields of a manifest")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { name, ...spec } = request.body;
      if (queries.registry.elasticClusters.values().some((one) => one.name === name))
        throw new AppError("elastic_refused", { reason: `scaling group ${name} already exists` });
      const group = defineScalingGroup(queries, [], spec, null);
      if (Object.keys(group.env ?? {}).length > 0)
        requireRulesLevel(queries.registry, SECRETS_SINCE, "variables");
      requireReferences(queries, [], group.env);
      const id = randomUUID();
      const creation = stepsOf(groupCreation({ id, name, by: writeContext(request).by.name }, group));
      return submit(request, reply, { id, name, timeoutS: group.timeout_s }, { what: "fill" }, creation);
    });

  route("PATCH /elastic-clusters/:id", WRITE)
    .describe(
      "changeScalingGroup",
      "Replace the given fields of a scaling group, as a manifest would",
      GROUP_PATH,
    )
    .about(`A change of the instances' image, size or variables replaces them in batches. ${JOB_NOTE}`)
    .handle((request) => {
      const group = requireGroup(queries, request.params.id);
      const { size: _size, ...current } = describeScalingGroup(queries, group);
      return applyManifest(deps, request, {
        manifest: { scaling_groups: { [group.name]: { ...current, ...request.body } } },
      });
    });

  route("POST /elastic-clusters/:id/rollback", WRITE)
    .describe("rollBackScalingGroup", "Undo the last update, or an unfinished one", GROUP_PATH)
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { registry } = queries;
      const group = requireGroup(queries, request.params.id);
      const update = (profile: string) =>
        ({ what: "update", changes: { profile }, profileOnly: false, rolling: true }) as const;
      requireRulesLevel(registry, ROLLOUTS_SINCE, "rollbacks");
      if (group.action !== null)
        throw new AppError("elastic_cluster_locked", { cluster: group.name, action: group.actionName });
      if (nodesOfCluster(registry, group.id).some(({ profile }) => profile !== group.profile))
        return submit(request, reply, group, update(group.profile));
      if (group.previous === undefined)
        throw new AppError("elastic_refused", {
          reason: `scaling group ${group.name} has no earlier version`,
        });
      const creation = previousProfileCreation(
        { ...group, by: writeContext(request).by.name },
        group.previous,
      );
      return submit(
        request,
        reply,
        group,
        update(creation.id),
        stepsOf(registry.profiles.has(creation.id) ? [] : [creation]),
      );
    });

  route("POST /elastic-clusters/:id/resize", OPERATE)
    .describe("resizeScalingGroup", "Change the number of instances", GROUP_PATH)
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const group = requireGroup(queries, request.params.id);
      const resize = exactSize(request.body.size);
      const sizes = computeResize(group, group.desired, resize);
      if (typeof sizes === "string") throw new AppError("elastic_refused", { reason: sizes });
      return submit(request, reply, group, { what: "resize", wish: resize });
    });

  route("POST /elastic-clusters/:id/recover", OPERATE)
    .describe("recoverScalingGroup", "Replace failed instances and create missing ones", GROUP_PATH)
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const order = { what: "recover", operation: "RECREATE", check: false, capacity: true } as const;
      return submit(request, reply, requireGroup(queries, request.params.id), order);
    });

  route("DELETE /elastic-clusters/:id", WRITE)
    .describe("deleteScalingGroup", "Delete a scaling group with its instances and their disks", GROUP_PATH)
    .about(`Its other jobs are canceled. ${JOB_NOTE}`)
    .handle(async (request, reply) => {
      const group = requireGroup(queries, request.params.id);
      const profiles = profilesColocatedWith(queries.registry, "cluster", group.id);
      if (profiles.length > 0)
        throw new AppError("elastic_in_use", {
          what: `the scaling group ${group.name}`,
          by: `the profiles ${profiles.join(", ")}`,
        });
      const submitted = await submit(request, reply, group, { what: "delete", isForced: false });
      const { key: _key, ...context } = writeContext(request);
      for (const { id, ops } of liveJobs(queries.registry))
        if (ops[0]?.params["cluster"] === group.id && id !== submitted.job) await jobs.cancel(id, context);
      return submitted;
    });
});

function requireGroup({ registry: { elasticClusters } }: Queries, text: string): ElasticCluster {
  const all = [...elasticClusters.values()];
  const named = all.filter(({ id, name }) => id === text || name === text);
  const [found, other] = named.length > 0 ? named : all.filter(({ id }) => id.startsWith(text.toLowerCase()));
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
    : { status, reason: plainReasonOf({ reason }) };
}

function toSummary(
  queries: Queries,
  { id, name, status, reason, desired, minSize, maxSize }: ElasticCluster,
  nodes: readonly ElasticNode[],
  running: ReadonlySet<string>,
): ScalingGroupSummary {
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

function toDetail(queries: Queries, group: ElasticCluster): ScalingGroupDetail {
  const { registry } = queries;
  const instances = nodesOfCluster(registry, group.id).map(({ name, status, reason, port, ...node }) => {
    const instance = registry.instances.get(node.instance);
    const host = instance && registry.members.get(assignedHostOf(instance) ?? "");
    const address = host === undefined || port === null ? null : `${hostInUrl(host.addr)}:${port}`;
    return {
      name,
      ...currentStatus(queries, status, reason),
      instance: instance?.uuid ?? null,
      host: host?.name ?? null,
      image: instance?.system ?? null,
      address,
    };
  });
  const policies = [...namedBindings(queries, group)].map(([name, { policy, enabled }]) => ({
    name,
    type: policy.type,
    enabled,
  }));
  const spec = editableMapsOf(queries, group);
  return {
    ...toSummary(queries, group, nodesOfCluster(registry, group.id), runningInstances(queries)),
    image: imageOf(queries, registry.profiles.get(group.profile)),
    previous_image: imageOf(queries, group.previous),
    addresses: balancerAddressesOf(queries, group).map(
      ({ address, port }) => `${hostInUrl(address)}:${port}`,
    ),
    instances,
    policies,
    spec,
  };
}

/** Muster's own profile type calls its image `system`; Senlin's types call it `image`. */
function imageOf(queries: Queries, profile: ElasticCluster["previous"]): string | null {
  const { system, image = system } = (profile?.spec["properties"] ?? {}) as Readonly<Record<string, unknown>>;
  return typeof image === "string" ? pinImage(queries, image).system : null;
}
