import { loginKeysIn, type Base, type Host } from "#agent/host.ts";
import { openLoginKeys } from "#agent/credentials/assembly.ts";
import { buildGroup, type MemberDeps } from "#agent/member.ts";
import { Mesh } from "#agent/mesh/mesh.ts";
import { MeshDatabaseBackups } from "#agent/databases/backups/exchange.ts";
import { MeshConsents } from "#agent/databases/consents.ts";
import { MeshEngineReports } from "#agent/databases/reports.ts";
import { LeaseOffice } from "#agent/supervision/lease.ts";
import { uptimeMs } from "#agent/supervision/uptime.ts";
import { RaftCore } from "#shared/consensus/core.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version.ts";

/** Builds the mesh, membership and registry. Does not listen or enter a cluster yet. */
export async function startGroup({ config, clock, stack, part, work }: Base, { key, stores, starts }: Host) {
  const mesh = new Mesh(
    { log: part("mesh"), clock, identity: key },
    {
      listen: config.mesh.listen,
      advertise: config.mesh.advertise,
      seeds: config.mesh.seeds,
      beacon: config.mesh.beacon,
      software: SOFTWARE_VERSION,
    },
  );
  const engines = new MeshEngineReports({ transport: mesh });
  const consents = new MeshConsents({ transport: mesh });
  const databaseBackups = new MeshDatabaseBackups({ transport: mesh });
  const keys = await openLoginKeys({ transport: mesh, clock, log: part("credentials") }, loginKeysIn(config));
  const deps: MemberDeps = {
    transport: mesh,
    engines,
    loginKeys: keys.exchange,
    stores: { ...stores, log: work.timedLog(stores.log, clock) },
    clock,
    random: () => Math.random(),
    createCore: (options, start) => new RaftCore(options, start),
    part,
    timings: work,
  };
  const group = buildGroup(deps, { starts, raft: config.raft });
  stack.use(group.cluster);
  stack.defer(() => mesh.close());
  group.membership.start();
  stack.defer(() => group.membership.stop());
  stack.defer(() => group.replica.stop());
  stack.use(work.watchJobs(group.replica));
  stack.use(group.replica.watchDisk(stores.disk, config.disk));
  stack.use(keys.exchange).start(group.replica);
  const office = new LeaseOffice({ registry: group.replica, uptimeMs });
  const logins = keys.loginsIn(group.replica);
  return { ...group, mesh, office, consents, databaseBackups, engines, logins, deps };
}

export type Group = Awaited<ReturnType<typeof startGroup>>;
