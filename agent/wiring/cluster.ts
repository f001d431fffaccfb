import { loginKeysIn, type WiringContext, type Host } from "./host.ts";
import { CertificateController } from "#agent/acme/certificate-controller.ts";
import { childProcessAcmeClient } from "#agent/acme/child-client.ts";
import { keyIdOf } from "#agent/credentials/database-login-cipher.ts";
import { openLoginKeys } from "#agent/credentials/wiring.ts";
import { buildMemberComponents, type MemberDeps } from "./member.ts";
import { Mesh } from "#agent/cluster/mesh/mesh-transport.ts";
import { MeshDatabaseBackups } from "#agent/databases/backups/peer-transfer.ts";
import { FailsafeLeaseRpc } from "#agent/databases/ha/failsafe-lease-rpc.ts";
import { PortProbeRpc } from "#agent/databases/ha/port-probe-rpc.ts";
import { MeshEngineReports } from "#agent/databases/status-rpc.ts";
import { LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { RaftCore } from "#shared/cluster/consensus/raft-core.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { SettingsReconciler } from "#agent/config/settings-reconciler.ts";
import { serveSettings } from "#agent/config/settings-rpc.ts";

/** Builds the mesh, membership and registry. Does not listen or enter a cluster yet. */
export async function startClusterComponents(
  { config, settings, clock, stack, part, timings }: WiringContext,
  { key, stores, starts }: Host,
) {
  const mesh = new Mesh(
    { log: part("mesh"), clock, identity: key },
    { ...config.mesh, software: SOFTWARE_VERSION },
  );
  const engines = new MeshEngineReports({ transport: mesh });
  const failsafeLeases = new FailsafeLeaseRpc({ transport: mesh });
  const databaseBackups = new MeshDatabaseBackups({ transport: mesh });
  const keys = await openLoginKeys({ transport: mesh, clock, log: part("credentials") }, loginKeysIn(config));
  const acmeClient = childProcessAcmeClient(settings.options(({ acme }) => acme));
  const deps: MemberDeps = {
    transport: mesh,
    engines,
    loginKeys: keys.exchange,
    certificates: (registry, membership) =>
      new CertificateController({
        registry,
        membership,
        secrets: keys.loginsIn(registry).secrets,
        isLost: (ciphertext) => keys.exchange.isLost(keyIdOf(ciphertext)),
        client: acmeClient,
        clock,
        log: part("certificates"),
      }),
    stores: { ...stores, log: timings.timedLog(stores.log, clock) },
    clock,
    random: () => Math.random(),
    createCore: (options, start) => new RaftCore(options, start),
    part,
    timings,
  };
  const member = buildMemberComponents(deps, { starts, raft: config.raft });
  stack.use(member.cluster);
  stack.defer(() => mesh.close());
  member.membership.start();
  stack.defer(() => member.membership.stop());
  stack.defer(() => member.replica.stop());
  stack.use(timings.watchJobs(member.replica));
  stack.use(
    member.replica.watchDisk(
      stores.disk,
      settings.options(({ disk }) => disk),
    ),
  );
  stack.use(keys.exchange).start(member.replica);
  const leaseManager = new LeaseManager({ registry: member.replica, uptimeMs });
  const logins = keys.loginsIn(member.replica);
  const { replica: registry } = member;
  const reconciler = new SettingsReconciler({ self: mesh.self, registry, settings, clock });
  const clusterSettings = serveSettings({ transport: mesh, registry, reconciler });
  return {
    ...member,
    settingsReconciler: reconciler,
    clusterSettings,
    mesh,
    leaseManager,
    failsafeLeases,
    portProbes: new PortProbeRpc({ transport: mesh, registry }),
    databaseBackups,
    engines,
    logins,
    loginKeyBackup: keys.backup,
    deps,
  };
}

export type ClusterComponents = Awaited<ReturnType<typeof startClusterComponents>>;
