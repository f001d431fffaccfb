import { ClusterCa } from "#agent/api/tls/cluster-ca.ts";
import { configuredApiNames, CertificateRenewer } from "#agent/api/tls/certificate-renewer.ts";
import { requireTunnel } from "#agent/host/network/require-tunnel.ts";
import type { TlsIdentity } from "#agent/api/tls/load-or-create-certificate.ts";
import { EngineStatusCollector } from "#agent/api/engine-status-collector.ts";
import { Listeners } from "#agent/api/socket-listeners.ts";
import type { AgentInfo, Queries } from "#agent/api/ports.ts";
import { RestApi } from "#agent/api/rest-api.ts";
import { apiCommands } from "./api-write-operations.ts";
import { RefusedLogins } from "#agent/telemetry/audit/refused-logins.ts";
import { BackupDirectory } from "#agent/cluster/backup/backup-directory.ts";
import { storedBackupReader } from "#agent/cluster/backup/read-from-store.ts";
import type { BootstrapDriver } from "#agent/cluster/bootstrap/bootstrap-driver.ts";
import type { Departure } from "#agent/cluster/bootstrap/leaving/member-departure.ts";
import type { Config } from "#agent/config/config.ts";
import { socketDirectory } from "#agent/config/socket-directory.ts";
import { createCredentials, type Credentials } from "#agent/credentials/wiring.ts";
import { localClients } from "#agent/host/clients/local-clients.ts";
import type { ClusterComponents } from "./cluster.ts";
import type { WiringContext, Host } from "./host.ts";
import { buildBootstrap, buildDeparture } from "./member.ts";
import { AgentMetrics } from "#agent/telemetry/metrics/agent-metrics.ts";
import { volumeMetrics } from "#agent/telemetry/metrics/volume-metrics.ts";
import { workloadMetrics } from "#agent/telemetry/metrics/workload-metrics.ts";
import { openIssues, type LocalWorkloads } from "./issues-and-diagnostics.ts";
import type {
  AgentLogs,
  Diagnostics,
  Issues,
  OutdatedProcesses,
  RecentHistory,
  LocalHostIssues,
} from "#agent/ports/issues-and-diagnostics.ts";
import type { Notifications } from "#agent/ports/notifications.ts";
import type { Services } from "#agent/services/service-manager.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import type { ImageFiles } from "#agent/ports/images.ts";
import type { InstanceManager } from "#agent/instances/instance-manager.ts";
import type { IncarnationListing } from "#agent/ports/backup-store.ts";
import type { LeftoverListing } from "#agent/ports/leftovers.ts";

/** The REST API's listeners and the components behind them. */
export interface ApiComponents {
  readonly self: AgentInfo;
  readonly bootstrap: BootstrapDriver;
  readonly departure: Departure;
  readonly backups: BackupDirectory;
  readonly listeners: Listeners;
  readonly hostIssues: LocalHostIssues;
  /** Calls back with the current API certificate and each replacement. Never fires without TLS. */
  readonly onCertificate: (listener: (tls: TlsIdentity) => void) => void;
  /** Reloads the API certificate. */
  readonly reload: () => Promise<void>;
}

export interface OwnCertificate {
  readonly renewer: CertificateRenewer;
  /** The initial certificate, or null if the API does not use TLS. */
  readonly first: Promise<TlsIdentity> | null;
  /** Listeners called with each replacement API certificate. */
  readonly listeners: ((tls: TlsIdentity) => void)[];
}

/** Starts loading the API certificate early, since generating one on a new host takes a while. */
export function beginCertificate(
  { config, clock, stack, part }: WiringContext,
  { inventory }: Pick<Host, "inventory">,
): OwnCertificate {
  const listeners: OwnCertificate["listeners"] = [];
  const serve = (tls: TlsIdentity): void => {
    for (const listener of listeners) listener(tls);
  };
  const { dataDir: directory, name: hostname, api } = config;
  const addresses = () => addressesOf(inventory);
  const renewer = stack.use(
    new CertificateRenewer(
      { log: part("api"), clock, serve },
      { directory, hostname, apiNames: configuredApiNames(api), addresses },
    ),
  );
  const needsTls = api.listen.some((listen) => listen.type === "tcp" && listen.scheme === "https");
  const first = needsTls ? renewer.start() : null;
  // Avoid an unhandled rejection. The error surfaces where the certificate is awaited.
  first?.catch(() => undefined);
  return { renewer, first, listeners };
}

function addressesOf(inventory: Host["inventory"]): string[] {
  return inventory.current().static.addresses.map(({ address }) => address);
}

/** Builds bootstrap, the join handler and the REST API, without listening yet. */
export async function buildApi(
  base: WiringContext,
  host: Host,
  components: ClusterComponents,
  {
    certificate,
    ...parts
  }: Pick<ServerDeps, "services" | "instances" | "imageFiles" | "storeIncarnations" | "leftovers"> &
    LocalWorkloads & { readonly certificate: OwnCertificate },
): Promise<ApiComponents> {
  const { config, clock, part } = base;
  const { mesh } = components;
  const { inventory, uuid } = host;
  const self: AgentInfo = {
    peer: mesh.self,
    uuid,
    name: config.name,
    softwareVersion: SOFTWARE_VERSION,
    get apiUrls() {
      return config.api.advertise.length > 0 ? config.api.advertise : listeners.urls;
    },
    get meshAddrs() {
      return mesh.listenAddrs();
    },
  };
  const entry = buildBootstrapComponents(base, host, components, self);
  const { renewer } = certificate;
  const authority = base.stack.use(
    new ClusterCa({
      registry: components.replica,
      secrets: components.logins.secrets,
      renewer,
      clock,
      log: part("api"),
    }),
  );
  const telemetry = openIssues(base, host, components, {
    ...parts,
    backups: entry.backups,
    certificate: renewer,
    authority,
  });
  const app = buildServer(base, components, {
    ...entry,
    ...parts,
    ...telemetry,
    self,
    inventory,
    certificate: renewer,
    authority,
  });
  base.settings.watch(
    ({ openstack }) => openstack,
    () => app.rebuild("cinder"),
  );
  let tls = await certificate.first;
  const listeners = new Listeners(
    { app, clock, log: part("api") },
    { listen: config.api.listen, tls, hostAddresses: () => addressesOf(inventory) },
  );
  certificate.listeners.push((next) => {
    tls = next;
    listeners.setCertificate(next);
  });
  if (tls !== null) authority.start();
  const reload = (): Promise<void> => (tls === null ? Promise.resolve() : renewer.reload());
  const onCertificate = (listener: (tls: TlsIdentity) => void): void => {
    certificate.listeners.push(listener);
    if (tls !== null) listener(tls);
  };
  return { ...entry, self, listeners, hostIssues: telemetry.hostIssues, onCertificate, reload };
}

interface BootstrapComponents {
  readonly credentials: Credentials;
  readonly bootstrap: BootstrapDriver;
  readonly departure: Departure;
  readonly backups: BackupDirectory;
}

/** Builds the components for joining and leaving a cluster, and for admitting other hosts. */
function buildBootstrapComponents(
  { config, settings, clock, stack, part }: WiringContext,
  host: Host,
  components: ClusterComponents,
  self: AgentInfo,
): BootstrapComponents {
  const { inventory } = host;
  const credentials = createCredentials(
    { clock, log: part("credentials") },
    settings.options(({ password, ganeti }) => ({ ...password, ganetiUsers: ganeti.users })),
  );
  const backups = new BackupDirectory(
    { inventory, clock, log: part("backup") },
    { host: config.name, softwareVersion: SOFTWARE_VERSION },
  );
  const { dataDir } = config;
  const deps = {
    ...components.deps,
    ...socketsOf(config),
    ...credentials,
    dataDir,
    inventory,
    backups,
    requireTunnel,
    readStoredBackup: storedBackupReader({ clock, loginKeys: components.loginKeyBackup }, { dataDir }),
    self,
  };
  const refusedJoins = stack.use(
    new RefusedLogins({ registry: components.replica, clock, log: part("audit") }, { api: "mesh" }),
  );
  const onDenied = (source: string): void => refusedJoins.add(source);
  const bootstrap = stack.use(
    buildBootstrap(
      { ...deps, onDenied, guesses: credentials.proofThrottle },
      components,
      settings.options((current) => current.bootstrap),
    ),
  );
  const departure = buildDeparture({ ...components.deps, backups }, components, bootstrap);
  return { credentials, bootstrap, departure, backups };
}

interface ServerDeps extends BootstrapComponents {
  readonly self: AgentInfo;
  readonly services: Services;
  readonly issues: Issues;
  readonly diagnostics: Diagnostics;
  readonly notifications: Notifications;
  readonly agentLogs: AgentLogs;
  readonly metricHistory: RecentHistory;
  readonly instances: Pick<InstanceManager, "consoles" | "usages" | "redact" | "backups" | "retainedFiles">;
  readonly imageFiles: ImageFiles;
  readonly storeIncarnations: IncarnationListing;
  readonly leftovers: LeftoverListing;
  readonly outdated: OutdatedProcesses;
  readonly inventory: Host["inventory"];
  readonly certificate: CertificateRenewer;
  readonly authority: ClusterCa;
}

function buildServer(
  { settings, clock, part, timings }: WiringContext,
  components: ClusterComponents,
  served: ServerDeps,
): RestApi {
  const { mesh, replica, cluster, logins } = components;
  const { credentials, bootstrap, departure, backups, services, instances } = served;
  const own = new EngineStatusCollector({ reports: components.engines, clock });
  const databases = async () => (await own.of([mesh.self])).get(mesh.self) ?? [];
  timings.add(workloadMetrics({ ...components, registry: replica, clock, services, databases }));
  timings.add(volumeMetrics({ ...components, registry: replica, self: mesh.self }));
  const { passwords, proofs, loginThrottle, ganetiUsers } = credentials;
  const { tokens } = proofs;
  const commandDeps = { registry: replica, logins, voting: replica, bootstrap, departure, passwords, tokens };
  return new RestApi(
    {
      commands: apiCommands({ ...commandDeps, self: mesh.self }),
      queries: queriesOf(components, served, clock),
      registry: replica,
      bootstrap,
      passwords,
      tokens,
      loginThrottle,
      localClients: localClients(),
      ganetiUsers,
      clock,
      log: part("api"),
      services,
      settings: components.clusterSettings,
      issues: served.issues,
      diagnostics: served.diagnostics,
      notifications: served.notifications,
      agentLogs: served.agentLogs,
      metricHistory: served.metricHistory,
      consoles: instances.consoles,
      usages: instances.usages,
      redact: instances.redact,
      instanceBackups: instances.backups.mesh,
      retainedFiles: instances.retainedFiles,
      leftovers: served.leftovers,
      outdated: served.outdated,
      imageFiles: served.imageFiles,
      storeIncarnations: served.storeIncarnations,
      secrets: logins.secrets,
      authorities: served.authority,
      incarnation: () => cluster.identity?.incarnation ?? null,
      packBackup: async () => {
        if (cluster.identity === null) throw new AppError("not_in_cluster", {});
        return backups.pack(replica.state, cluster.identity);
      },
      metrics: new AgentMetrics(
        { ...components, ...served, registry: replica, transport: mesh, others: timings.all },
        { version: SOFTWARE_VERSION },
      ),
    },
    settings.options((config) => ({
      bootstrapAllowFrom: config.bootstrap.allowFrom,
      bootstrapSocketOnly: config.bootstrap.socketOnly,
      bootstrapOpenStatus: config.bootstrap.openStatus,
      deletesInUse: config.senlin.deletesInUse,
      identity: config.openstack.identity,
    })),
  );
}

function queriesOf(
  { membership, replica, split, logins, engines, databaseBackups }: ClusterComponents,
  { bootstrap, inventory, self, backups }: ServerDeps,
  clock: WiringContext["clock"],
): Queries {
  return {
    get registry() {
      return replica.state;
    },
    bootstrap,
    inventory,
    membership,
    agent: self,
    logins,
    status: () => replica.status(),
    split: () => split.current,
    backups,
    engines: new EngineStatusCollector({ reports: engines, clock }),
    databaseBackups,
  };
}

/** Returns the directory of this agent's Unix socket, as announced to the cluster. */
export function socketsOf(config: Config): { readonly socketDirectory?: string } {
  // The socket directory of a trial cluster may differ at each start.
  const directory = config.instances.isTrial ? undefined : socketDirectory(config);
  return directory === undefined ? {} : { socketDirectory: directory };
}
