import { QueuedLoginThrottle } from "#agent/credentials/login-throttle.ts";
import { joinProofs } from "#agent/credentials/join-proofs.ts";
import type { AgentInfo, WriteContext } from "#agent/api/ports.ts";
import { packBackup } from "#agent/cluster/backup/serialization.ts";
import { IssueList } from "#agent/telemetry/issues/issue-list.ts";
import { AgentMetrics } from "#agent/telemetry/metrics/agent-metrics.ts";
import type { RestApiDeps, RestApiOptions } from "#agent/api/rest-api.ts";
import type { YieldResult } from "#agent/ports/bootstrap.ts";
import type { BackupHealth } from "#agent/ports/registry-backup.ts";
import type { Split } from "#shared/cluster/bootstrap/split-brain.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { epochMs } from "#shared/lib/time.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import type { HostFacts } from "#shared/model/host-facts.ts";
import type { NewMember } from "#shared/registry/records/member.ts";
import { TestRestApi } from "#test/support/clients/test-rest-api.ts";
import { PLAINTEXT_LOGINS } from "#test/support/fakes/plaintext-logins.ts";
import { FakeBootstrap } from "#test/support/fakes/fake-bootstrap.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeInventory } from "#test/support/fakes/fake-inventory.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { FakePasswords } from "#test/support/fakes/fake-passwords.ts";
import { commandsOver, LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { DIAGNOSTICS_STUB } from "#test/support/fakes/diagnostics-stub.ts";
import { NO_SERVICES } from "#test/support/fakes/services-stub.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { SETTINGS_STUB } from "#test/support/fakes/settings-stub.ts";
import { IMAGES_AND_SECRETS_STUB } from "#test/support/fakes/images-and-secrets-stub.ts";
import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";

/** The peer id of the leader in `LocalRegistry`. */
export const SELF_PEER = "12D3KooWLocal";
const OTHER_PEER = "12D3KooWOther";

/** 2014-08-29T11:19:49Z, the timestamp in the bootstrap API's documented example. */
export const SEED_TIME = epochMs(1_409_311_189_000);

/**
 * Returns the facts of the host in the bootstrap API's documented example. Sizes are in bytes, as in shipped versions.
 */
export function seedFacts(): HostFacts {
  const on = (address: string, format: "ipv4" | "ipv6", if_name: string, inner: boolean) => ({
    address,
    format,
    if_name,
    private: inner,
    prefix_length: format === "ipv4" ? 24 : 64,
    mac: null,
    speed_mbps: null,
    bridge: if_name !== "eth0",
  });
  const storage = (kind: "persistent" | "ephemeral", path: string) => ({
    kind,
    path,
    size: 1_068_393_330_278,
    free: 1_000_000_000,
    filesystem: "ext4",
    device: "/dev/sda1",
    mount_point: "/",
    rotational: false,
  });
  return {
    static: {
      cpu: {
        cores: 2,
        logical_cores: 2,
        physical_cores: 2,
        sockets: 1,
        numa_nodes: 1,
        model: null,
        architecture: "x64",
      },
      memory_total: 25_309_478_912,
      os: {
        version: "Ubuntu 14.04 LTS",
        family: "debian",
        name: "ubuntu",
        semantic_version: "14.04",
        kernel: "3.13.0",
        hostname: "host-1",
        virtualization: null,
      },
      addresses: [
        on("172.16.50.122", "ipv4", "eth0", true),
        on("10.0.3.1", "ipv4", "lxcbr0", true),
        on("172.17.0.1", "ipv4", "docker0", true),
        on("2001:db8:0:f101::1", "ipv6", "eth0", false),
      ],
      bridge_interfaces: ["lxcbr0", "docker0"],
      software_version: SOFTWARE_VERSION,
    },
    live: {
      memory_free: 1_000_000_000,
      load: [0.1, 0.2, 0.3],
      uptime_s: 50_278.6,
      storage: [
        storage("ephemeral", "/var/opt/redislabs/tmp"),
        storage("persistent", "/var/opt/redislabs/persist/redis"),
      ],
      clock: { synchronized: true, source: null },
    },
    stale: [],
    collected_at_ms: SEED_TIME,
  };
}

function newMember(peer: MemberId, name: string): NewMember {
  return {
    peer,
    uuid: `00000000-0000-4000-8000-${Buffer.from(name).toString("hex").padStart(12, "0").slice(0, 12)}`,
    name,
    addr: "10.0.0.1",
    external_addrs: [],
    mesh_addrs: ["/ip4/10.0.0.1/tcp/9444"],
    api_urls: ["https://10.0.0.1:9443"],
    rack_id: null,
    software_version: SOFTWARE_VERSION,
  };
}

/** The real API server over a single-node registry, with all other dependencies faked. */
export class FakeApi implements AsyncDisposable {
  readonly registry = new LocalRegistry();
  readonly bootstrap = new FakeBootstrap({ at: SEED_TIME });
  readonly passwords = new FakePasswords();
  readonly inventory = new FakeInventory(seedFacts());
  readonly membership = new FakeMembership(SELF_PEER);
  readonly clock = new FakeClock();
  readonly log = new RecordingLog();
  readonly agent: AgentInfo = {
    peer: SELF_PEER,
    uuid: "11111111-1111-4111-8111-111111111111",
    name: "host-1.example",
    softwareVersion: SOFTWARE_VERSION,
    apiUrls: ["https://10.0.0.1:9443"],
    meshAddrs: ["/ip4/10.0.0.1/tcp/9444"],
  };
  /** The context (caller, idempotency key, signal) of each write so far. */
  readonly writes: WriteContext[] = [];
  /** Recorded requests to remove a member (`removals`) and to leave the cluster (`leaves`). */
  readonly removals: { readonly peer: MemberId; readonly force: boolean }[] = [];
  readonly leaves: WriteContext[] = [];
  /** Called on a request to leave the cluster, for example to change the bootstrap state. */
  onLeave: () => void = () => undefined;
  /** Another live incarnation of the cluster, or null if there is no split. */
  split: Split | null = null;
  /** The database statuses that each host reports. */
  readonly databases = new Map<MemberId, readonly EngineStatus[]>();
  backups: BackupHealth = { lastSuccessAt: null, failures: 0, failure: null };
  /** The result returned when this cluster yields to another incarnation. */
  yielded: YieldResult | null = null;
  readonly app: TestRestApi;

  constructor(
    options: Partial<RestApiOptions> = {},
    {
      services = NO_SERVICES,
      settings = SETTINGS_STUB,
      ...deps
    }: Partial<
      Pick<
        RestApiDeps,
        | "agentLogs"
        | "consoles"
        | "ganetiUsers"
        | "imageFiles"
        | "localClients"
        | "metricHistory"
        | "notifications"
        | "outdated"
        | "secrets"
        | "services"
        | "settings"
        | "usages"
      >
    > = {},
  ) {
    const { registry, bootstrap, inventory, membership, agent, clock, log, passwords } = this;
    this.app = new TestRestApi(
      {
        registry,
        bootstrap,
        clock,
        log,
        passwords,
        tokens: joinProofs().tokens,
        loginThrottle: new QueuedLoginThrottle({ clock }),
        services,
        issues: new IssueList({ self: SELF_PEER, registry, membership, clock, split: () => this.split }),
        diagnostics: DIAGNOSTICS_STUB,
        settings,
        ...IMAGES_AND_SECRETS_STUB,
        incarnation: () => 1,
        packBackup: () => {
          const identity = { clusterId: registry.state.cluster?.id ?? "", incarnation: 1 };
          const maker = { host: agent.name, softwareVersion: SOFTWARE_VERSION, at: clock.now() };
          return packBackup(registry.state, identity, maker, clock);
        },
        ...deps,
        metrics: new AgentMetrics(
          {
            registry,
            membership,
            bootstrap,
            transport: { self: SELF_PEER, connected: () => [] },
            backups: this.backups,
            databaseBackups: { statuses: new Map() },
            certificate: { notAfter: null },
            split: { current: null },
            others: [],
          },
          { version: SOFTWARE_VERSION },
        ),
        commands: {
          ...commandsOver(registry),
          submit: (command, context) => {
            this.writes.push(context);
            return commandsOver(registry).submit(command, context);
          },
          removeMember: (peer, context) => {
            this.removals.push({ peer, force: context.force });
            return commandsOver(registry).removeMember(peer, context);
          },
          leave: (context) => {
            this.leaves.push(context);
            this.onLeave();
            return Promise.resolve();
          },
          yieldIncarnation: () =>
            this.yielded === null ? commandsOver(registry).yieldIncarnation() : Promise.resolve(this.yielded),
          startBootstrap: (action, request) => bootstrap.start(action, request),
          validateBootstrap: (action, request) => bootstrap.validate(action, request),
          verifierOf: (password) => passwords.derive(password),
        },
        queries: {
          registry: registry.state,
          bootstrap,
          inventory,
          membership,
          agent,
          status: () => registry.status(),
          logins: PLAINTEXT_LOGINS,
          split: () => this.split,
          backups: this.backups,
          engines: {
            of: async (peers) =>
              new Map([...peers].flatMap((peer) => [[peer, this.databases.get(peer) ?? []] as const])),
          },
        },
      },
      { bootstrapAllowFrom: [], ...options },
    );
  }

  /** Makes this agent the first member of a cluster with the administrator `admin` / `secret`. */
  async createCluster({ name = "my.cluster", host = this.agent.name } = {}): Promise<void> {
    await this.registry.submit(
      {
        type: "cluster.create",
        level: SUPPORTED_LEVEL,
        cluster_id: "22222222-2222-4222-8222-222222222222",
        name,
        member: newMember(SELF_PEER, host),
        admin: { name: "admin", verifier: this.passwords.verifier("secret") },
        rack_aware: false,
      },
      { by: "agent" },
    );
    this.bootstrap.uid = 1;
    this.bootstrap.state = {
      name: "completed",
      action: "create_cluster",
      attempt: 1,
      startedAt: SEED_TIME,
      endedAt: SEED_TIME,
    };
  }

  /** Adds a second member, `host-2`, to the registry without any gossip state. */
  async addMember(peer = OTHER_PEER, name = "host-2"): Promise<MemberId> {
    await this.registry.submit({ type: "member.add", member: newMember(peer, name) }, { by: "agent" });
    return peer;
  }

  /** Adds the read-only user `eve` with password `look`. */
  async addViewer(): Promise<void> {
    await this.registry.submit(
      { type: "user.create", name: "eve", role: "viewer", verifier: this.passwords.verifier("look") },
      { by: "admin" },
    );
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.app.close();
  }
}

export function basic(username: string, password: string): { readonly authorization: string } {
  return { authorization: `Basic ${Buffer.from(`${username}:${password}`).toString("base64")}` };
}

/** Administrator credentials of the cluster that `FakeApi` creates. */
export const ADMIN = basic("admin", "secret");
/** Credentials of the user that FakeApi.addViewer adds. */
export const VIEWER = basic("eve", "look");
