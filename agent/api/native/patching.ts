import PQueue from "p-queue";

import { writeContext } from "#agent/api/http/caller-context.ts";
import { isDown } from "#agent/api/settings-changes.ts";
import type { OutdatedList } from "#shared/contract/patching.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { outdatedWorkloadsOf } from "#shared/issues/outdated-workloads.ts";
import { databasesOn, rebootObstacles } from "#shared/issues/reboot-obstacles.ts";
import { placedReplicasOf } from "#shared/databases/plans/provision-replica-set.ts";
import { hostRenewalJob } from "#shared/jobs/rolling-restart.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { Prng } from "#shared/lib/prng.ts";
import { runTimeSliced } from "#shared/lib/time-slicing.ts";
import { planRestarts } from "#shared/manifest/restart-downtime.ts";
import type { OutdatedProcess } from "#shared/model/replaced-files.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { JOB_NOTE } from "./jobs.ts";
import { requireMember } from "./name-lookup.ts";
import { defineRoutes, OPERATE, READ_CLUSTER } from "./route-access.ts";

const BARRIER_MS_MAX = 5000;
const HOSTS_AT_ONCE = 64;

/** Routes that bring an update of the hosts' packages to the workloads: by restarts, or by reboots. */
export const patchingRoutes = defineRoutes("Hosts", (route, deps) => {
  const { queries, registry, settings, jobs, clock, outdated } = deps;

  route("GET /outdated", READ_CLUSTER)
    .describe(
      "listOutdated",
      "List the workloads that run replaced programs or libraries, or wait for a default",
    )
    .about("Asks the hosts. `downtime` says what a workload's restart would interrupt.")
    .handle(async ({ query: { host } }): Promise<OutdatedList> => {
      const hosts =
        host === undefined
          ? membersByUid(queries.registry).filter((one) => one.outOfService !== "offline")
          : [requireMember(queries, host)];
      const { byHost, unchecked } = await askHosts(hosts);
      const clusterView = { registry: queries.registry, membership: queries.membership };
      const planning = { clusterView, at: clock.now(), random: new Prng(0) };
      const found = outdatedWorkloadsOf(queries.registry, byHost);
      return { workloads: await runTimeSliced(planRestarts(planning, found), clock), unchecked };
    });

  route("POST /hosts/:name/restart-outdated", OPERATE)
    .describe("restartHostProcesses", "Restart a host's own processes that run replaced files")
    .about(`These are its load balancer, database proxy, lease watchdog and agent. ${JOB_NOTE}`)
    .handle(async (request, reply) => {
      const host = requireMember(queries, request.params.name);
      const [failure] = (await askHosts([host])).unchecked;
      if (failure !== undefined)
        throw new AppError("change_refused", {
          what: `restart processes on ${host.name}`,
          reason: failure.why,
        });
      const job = await jobs.submit(hostRenewalJob(host), writeContext(request));
      reply.code(202);
      return { job };
    });

  route("GET /hosts/:name/reboot-check", READ_CLUSTER)
    .describe("checkReboot", "List the reasons why a host cannot go down without an outage")
    .about("An obstacle without a `remedy` may pass by itself.")
    .handle(async ({ params }) => {
      const hasQuorum = await registry.readBarrier({ timeoutMs: BARRIER_MS_MAX }).then(
        () => true,
        () => false,
      );
      const host = requireMember(queries, params.name);
      if (!hasQuorum)
        return { host: host.name, obstacles: [{ text: "the cluster has no quorum", remedy: null }] };
      return { host: host.name, obstacles: rebootObstacles(await rebootFacts(host), host) };
    });

  async function askHosts(hosts: readonly Member[]) {
    const byHost: (readonly [MemberId, readonly OutdatedProcess[]])[] = [];
    const unchecked: OutdatedList["unchecked"] = [];
    const ask = (host: Member) => async () =>
      isDown(queries, host) ? { why: "it is down" } : ((await outdated?.on(host.peer)) ?? []);
    const responses = await new PQueue({ concurrency: HOSTS_AT_ONCE }).addAll(hosts.map(ask));
    for (const [index, { peer, name }] of hosts.entries()) {
      const response = responses[index] ?? [];
      if ("why" in response) unchecked.push({ host: name, why: response.why });
      else byHost.push([peer, response]);
    }
    return { byHost, unchecked };
  }

  /** Asks the voters and the replicas, because gossip may not show that they have just gone down. */
  async function rebootFacts(host: Member) {
    const { config, applied } = queries.status();
    const peers = databasesOn(queries, host).flatMap((database) =>
      placedReplicasOf(queries, database).flatMap(({ place }) => place?.peer ?? []),
    );
    const confirm = (peer: MemberId) =>
      settings.describe(peer, applied).then(
        () => [peer],
        () => [],
      );
    const [engines, confirmed] = await Promise.all([
      queries.engines?.of(new Set(peers)),
      Promise.all(config.voters.map(confirm)),
    ]);
    const statuses = new Map([...(engines?.values() ?? [])].flat().map((one) => [one.uuid, one]));
    return {
      registry: queries.registry,
      membership: queries.membership,
      voters: config.voters,
      currentVoters: new Set(confirmed.flat()),
      statusOf: (node: string) => statuses.get(node),
    };
  }
});
