import { ClusterAuthority } from "#agent/api/authority.ts";
import { calledBy, CertificateKeeper } from "#agent/api/certificate-keeper.ts";
import type { TlsIdentity } from "#agent/api/certificate.ts";
import { EngineAnswers } from "#agent/api/engine-answers.ts";
import { Listeners } from "#agent/api/listeners.ts";
import type { AgentInfo, Queries } from "#agent/api/ports.ts";
import { RestApi } from "#agent/api/rest-api.ts";
import { apiCommands } from "#agent/api-commands.ts";
import { RefusedLogins } from "#agent/audit/refused-logins.ts";
import { BackupFolder } from "#agent/backup/folder.ts";
import type { BootstrapDriver } from "#agent/bootstrap/driver.ts";
import type { Departure } from "#agent/bootstrap/leaving/departure.ts";
import type { Config } from "#agent/config/decide.ts";
import { socketDirectory } from "#agent/config/socket-directory.ts";
import { assembleCredentials, type Credentials } from "#agent/credentials/assembly.ts";
import type { Group } from "#agent/group.ts";
import type { Base, Host } from "#agent/host.ts";
import { buildBootstrap, buildDeparture } from "#agent/member.ts";
import { AgentMetrics } from "#agent/metrics/agent-metrics.ts";
import { workloadMetrics } from "#agent/metrics/workload-metrics.ts";
import { openIssues, type Running } from "#agent/operator.ts";
import type { Consoles, Usages } from "#agent/ports/instances.ts";
import type { AgentLogs, Inquiries, Issues, LastDay, LocalTroubles } from "#agent/ports/issues.ts";
import type { Services } from "#agent/services/services.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version.ts";

/** The REST API's listeners and the components behind them. */
export interface Reached {
  readonly self: AgentInfo;
  readonly bootstrap: BootstrapDriver;
  readonly departure: Departure;
  readonly backups: BackupFolder;
  readonly listeners: Listeners;
  readonly troubles: LocalTroubles;
  /** Calls back with the current API certificate and each replacement. Never fires without TLS. */
  readonly onCertificate: (listener: (tls: TlsIdentity) => void) => void;
  /** Reloads the API certificate. */
  readonly reload: () => Promise<void>;
}

/** The certificate of the API. */
export interface OwnCertificate {
  readonly keeper: CertificateKeeper;
  /** The initial certificate, or null if the API does not use TLS. */
  readonly first: Promise<TlsIdentity> | null;
  /** Called with each replacement certificate. */
  readonly listeners: ((tls: TlsIdentity) => void)[];
}

/** Starts loading the API certificate early, since generating one on a new host takes a while. */
export function beginCertificate(
  { config, clock, stack, part }: Base,
  { inventory }: Pick<Host, "inventory">,
): OwnCertificate {
  const listeners: OwnCertificate["listeners"] = [];
  const serve = (tls: TlsIdentity): void => {
    for (const listener of listeners) listener(tls);
  };
  const { dataDir: directory, name: hostname, api } = config;
  const addresses = () => addressesOf(inventory);
  const keeper = stack.use(
    new CertificateKeeper(
      { log: part("api"), clock, serve },
      { directory, hostname, calledBy: calledBy(api), addresses },
    ),
  );
  const needsTls = api.listen.some((listen) => listen.type === "tcp" && listen.scheme === "https");
  const first = needsTls ? keeper.start() : null;
  // Avoid an unhandled rejection. The error surfaces where the certificate is awaited.
  first?.catch(() => undefined);
  return { keeper, first, listeners };
}

function addressesOf(inventory: Host["inventory"]): string[] {
  return inventory.current().static.addresses.map(({ address }) => address);
}

/** Builds bootstrap, the join handler and the REST API, without listening yet. */
export async function buildApi(
  base: Base,
  host: Host,
  group: Group,
  {
    certificate,
    ...parts
  }: Pick<Served, "services" | "instances"> & Running & { readonly certificate: OwnCertificate },
): Promise<Reached> {
  const { config, clock, part } = base;
  const { mesh } = group;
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
  const entry = buildEntry(base, host, group, self);
  const { keeper } = certificate;
  const authority = base.stack.use(
    new ClusterAuthority({
      registry: group.replica,
      secrets: group.logins.secrets,
      keeper,
      clock,
      log: part("api"),
    }),
  );
  const told = openIssues(base, host, group, {
    ...parts,
    backups: entry.backups,
    certificate: keeper,
    authority,
  });
  const app = buildServer(base, group, {
    ...entry,
    ...parts,
    ...told,
    self,
    inventory,
    certificate: keeper,
    authority,
  });
  let tls = await certificate.first;
  const listeners = new Listeners(
    { app, clock, log: part("api") },
    { listen: config.api.listen, tls, hostAddresses: () => addressesOf(inventory) },
  );
  certificate.listeners.push((next) => {
    tls = next;
    listeners.secure(next);
  });
  if (tls !== null) authority.start();
  const reload = (): Promise<void> => (tls === null ? Promise.resolve() : keeper.reload());
  const onCertificate = (listener: (tls: TlsIdentity) => void): void => {
    certificate.listeners.push(listener);
    if (tls !== null) listener(tls);
  };
  return { ...entry, self, listeners, troubles: told.troubles, onCertificate, reload };
}

interface Entry {
  readonly credentials: Credentials;
  readonly bootstrap: BootstrapDriver;
  readonly departure: Departure;
  readonly backups: BackupFolder;
}

/** Builds the components for joining and leaving a cluster, and for admitting other hosts. */
function buildEntry({ config, clock, stack, part }: Base, host: Host, group: Group, self: AgentInfo): Entry {
  const { inventory } = host;
  const { scryptN } = config.password;
  const credentials = assembleCredentials(
    { clock, log: part("credentials") },
    { scryptN, ganetiUsers: config.ganeti.users },
  );
  const backups = new BackupFolder(
    { inventory, clock, log: part("backup") },
    { host: config.name, softwareVersion: SOFTWARE_VERSION },
  );
  const { dataDir } = config;
  const deps = { ...group.deps, ...socketsOf(config), ...credentials, dataDir, inventory, backups, self };
  const refusedJoins = stack.use(
    new RefusedLogins({ registry: group.replica, clock, log: part("audit") }, { api: "mesh" }),
  );
  const onDenied = (source: string): void => refusedJoins.add(source);
  const bootstrap = stack.use(
    buildBootstrap({ ...deps, onDenied, guesses: credentials.proofGuesses }, group, {
      clockLimitMs: config.bootstrap.clockLimitMs,
    }),
  );
  const departure = buildDeparture({ ...group.deps, backups }, group, bootstrap);
  return { credentials, bootstrap, departure, backups };
}

interface Served extends Entry {
  readonly self: AgentInfo;
  readonly services: Services;
  readonly issues: Issues;
  readonly inquiries: Inquiries;
  readonly agentLogs: AgentLogs;
  readonly lastDay: LastDay;
  readonly instances: { readonly consoles: Consoles; readonly usages: Usages };
  readonly inventory: Host["inventory"];
  readonly certificate: CertificateKeeper;
  readonly authority: ClusterAuthority;
}

function buildServer({ config, clock, part, work }: Base, group: Group, served: Served): RestApi {
  const { mesh, replica, cluster, logins } = group;
  const { credentials, bootstrap, departure, backups, services, instances } = served;
  const own = new EngineAnswers({ reports: group.engines, clock });
  const databases = async () => (await own.of([mesh.self])).get(mesh.self) ?? [];
  work.add(workloadMetrics({ ...group, registry: replica, clock, services, databases }));
  const { passwords, proofs, loginGuesses: guesses, ganetiUsers } = credentials;
  const { tokens } = proofs;
  const acting = { registry: replica, logins, voting: replica, bootstrap, departure, passwords, tokens };
  return new RestApi(
    {
      commands: apiCommands({ ...acting, self: mesh.self }),
      queries: queriesOf(group, served, clock),
      registry: replica,
      bootstrap,
      passwords,
      tokens,
      guesses,
      ...(ganetiUsers === undefined ? {} : { ganetiUsers }),
      clock,
      log: part("api"),
      services,
      issues: served.issues,
      inquiries: served.inquiries,
      agentLogs: served.agentLogs,
      lastDay: served.lastDay,
      consoles: instances.consoles,
      usages: instances.usages,
      authorities: served.authority,
      incarnation: () => cluster.identity?.incarnation ?? null,
      packBackup: async () => {
        if (cluster.identity === null) throw new AppError("not_in_cluster", {});
        return backups.pack(replica.state, cluster.identity);
      },
      metrics: new AgentMetrics(
        { ...group, ...served, registry: replica, transport: mesh, others: work.all },
        { version: SOFTWARE_VERSION },
      ),
    },
    {
      bootstrapAllowFrom: config.bootstrap.allowFrom,
      bootstrapSocketOnly: config.bootstrap.socketOnly,
      bootstrapOpenStatus: config.bootstrap.openStatus,
      deletesInUse: config.senlin.deletesInUse,
      identity: config.openstack.identity,
    },
  );
}

function queriesOf(
  { membership, replica, split, logins, engines, databaseBackups }: Group,
  { bootstrap, inventory, self, backups }: Served,
  clock: Base["clock"],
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
    engines: new EngineAnswers({ reports: engines, clock }),
    databaseBackups,
  };
}

/** Returns the directory of this agent's Unix socket, as announced to the cluster. */
export function socketsOf(config: Config): { readonly socketDirectory?: string } {
  const folder = socketDirectory(config);
  return folder === undefined ? {} : { socketDirectory: folder };
}
