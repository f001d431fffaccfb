import { RECOVERY_ID_GAP } from "#shared/lib/limits.ts";
import type { Command, CommandOf } from "#shared/registry/command-catalog.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { NewMember } from "#shared/registry/records/member.ts";
import type { RegisteredNode, EncryptedLogin } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";

/** The expected result of a command: its value or the kind of rejection. */
export type Expected = { readonly value: object } | { readonly refused: string };

interface Host {
  readonly peer: string;
  readonly uuid: string;
  readonly name: string;
  readonly uid: number;
  readonly status: string;
  readonly failed: boolean;
  /** Whether the host keeps its uid if it is lost while joining. */
  readonly settled: boolean;
  readonly rack: string | null;
  readonly ipv6: boolean;
  readonly directory: string | null;
  readonly memory: number | null;
  readonly flash: number;
  readonly listeners: number | null;
  /** Whether the host's software supports the rules level. */
  readonly isCurrent: boolean;
  /** UUID of the host's node group. */
  readonly group: string | null;
  /** UUIDs of the host's databases. */
  readonly engines: readonly string[];
  /** `drained` or `offline`, or null if the host is in service. */
  readonly out: string | null;
  readonly candidacy: string | null;
  readonly tags: readonly string[];
  readonly spindles: number | null;
  readonly trail: GrantChain;
}

/** The fields that a host reports about itself. The cluster assigns the rest. */
type ReportedHost = Omit<
  Host,
  "uid" | "status" | "settled" | "group" | "engines" | "out" | "candidacy" | "tags" | "spindles" | "trail"
>;

/** The fields that the oracle needs from a joining host. */
type JoiningMember = Pick<NewMember, "peer" | "uuid" | "name"> & Partial<NewMember>;

interface Account {
  readonly uid: number;
  readonly name: string;
  readonly admin: boolean;
  /** Whether the user is a viewer. A user who is neither viewer nor administrator is an operator. */
  readonly looks: boolean;
  readonly born: number;
  /** Whether the account is locked, with no usable password. */
  readonly shut: boolean;
  readonly trail: GrantChain;
}

/** Chain of access grants: who granted access and when, then who granted that user's access, and so on. */
type GrantChain = readonly (readonly [by: string, at: number])[];

interface JoinToken {
  readonly id: string;
  readonly until: number;
  readonly maker: string;
  readonly made: number;
  readonly user: string | null;
}

/** Defaults for administrator-set host fields. A replacement host inherits all but `engines` and `out`. */
const HOST_DEFAULTS = {
  engines: [],
  out: null,
  group: null,
  candidacy: null,
  tags: [],
  spindles: null,
  trail: [],
};

interface ReplicaGroup {
  readonly uuid: string;
  readonly master: string;
  readonly parts: readonly { readonly uuid: string; readonly off: boolean }[];
  readonly safe: boolean;
  readonly name: string | null;
  readonly number: number | null;
}

/** A replica set's current primary, or its former and next primary during a change. */
interface PrimaryRecord {
  readonly set: string;
  /** The last restore: its log index, node and job, and whether that node still awaits promotion. */
  readonly brought: {
    readonly at: number;
    readonly by: string;
    readonly job: number;
    readonly open: boolean;
  } | null;
  readonly term: number;
  readonly sits: string | null;
  readonly sat: string | null;
  /** Host of the current or most recent primary. */
  readonly where: string | null;
  readonly comes: string | null;
  readonly empty: boolean;
  readonly position: string | null;
  readonly version: number;
  /** Whether any primary has ever served. `away` is the current primary's lease duration. */
  readonly used: boolean;
  readonly away: number | null;
  /** In-sync replicas that can be promoted immediately, or null if not reported. */
  readonly synced: readonly string[] | null;
  readonly around: readonly string[] | null;
  /** Configuration version in effect when the last primary stepped down, or null while there is a primary. */
  readonly over: number | null;
  /** Node and term of the last primary that wrote, or null if not reported. */
  readonly pen: string | null;
}

/** A cluster of redundant services. */
interface ServiceClusterModel {
  readonly id: number;
  readonly name: string;
  readonly binary: string;
  readonly hosts: readonly number[];
  readonly off: string | null | false;
  readonly extras: string;
}

interface InstanceModel {
  readonly uuid: string;
  readonly name: string;
  readonly wanted: string;
  readonly memory: number;
  readonly tags: readonly string[];
  readonly host: string | null;
  readonly next: string | null;
  readonly former: string | null;
  readonly free: boolean;
  readonly term: number;
  readonly leaves: boolean;
  readonly isMachine: boolean;
  /** Target host and starting log index of a live migration. */
  readonly flight: { readonly to: string; readonly since: number } | null;
}

/** A network that provides addresses to instances. */
interface Net {
  readonly uuid: string;
  readonly name: string;
  readonly subnet: string;
  readonly gateway: string | null;
  /** Last octets of the reserved addresses. */
  readonly kept: readonly number[];
  readonly groups: readonly string[];
  readonly tags: readonly string[];
}

/** The state captured in a configuration version. */
type ConfigSnapshot = Pick<
  RegistryOracle,
  "zones" | "distances" | "rows" | "nodes" | "sets" | "routers" | "buckets"
>;

type InstanceCommand = Exclude<
  Extract<Command, { readonly type: `instance.${string}` }>,
  { readonly type: "instance.create" | "instance.reserve" | ScalingGroupType }
>;

type NodeModel = RegistryOracle["nodes"][number];
type DatabaseEdit = Omit<CommandOf<"database.change">, "type">;

const NOTHING_APPLIED: ConfigSnapshot = {
  zones: [],
  distances: [],
  rows: [],
  nodes: [],
  sets: [],
  routers: [],
  buckets: null,
};

const uuidsIn = (set: ReplicaGroup | null | undefined): string[] => set?.parts.map(({ uuid }) => uuid) ?? [];
const isOffIn = (set: ReplicaGroup, node: string): boolean =>
  set.parts.some(({ uuid, off }) => uuid === node && off);

/** Returns a set with an edit's fields and these nodes. Its primary is `promoted`, or else the first that is enabled. */
function edited(
  set: ReplicaGroup,
  { name, promise: durability }: DatabaseEdit,
  nodes: readonly string[],
  promoted: string | null,
  preferred: readonly (string | null | undefined)[],
): ReplicaGroup {
  const enabled = [...preferred, ...nodes].filter(
    (node) => nodes.includes(node ?? "") && !isOffIn(set, node ?? ""),
  );
  const master = promoted ?? enabled[0] ?? nodes[0] ?? "";
  const parts = nodes.map((uuid) => ({ uuid, off: uuid !== master && isOffIn(set, uuid) }));
  return {
    ...set,
    master,
    parts,
    name: name ?? set.name,
    safe: durability === undefined ? set.safe : durability === "safe",
  };
}

/** Gives a node the login that an edit has for the node `of`. */
function withLogin(node: NodeModel, { logins = [] }: DatabaseEdit, of: string): NodeModel {
  const { user } = logins.find(({ uuid }) => uuid === of) ?? {};
  return user === undefined ? node : { ...node, login: plaintextLogin(user) };
}

const HOUR_MS = 3_600_000;
const VERSIONS_KEPT = 16;

/** Default replication settings of a service cluster. */
const DEFAULT_REPLICATION = '["not-capable",false,null]';

const accept = (value: object = {}): Expected => ({ value });
const reject = (refused: string): Expected => ({ refused });

/**
 * Reference model of the Orchestrator API and membership rules, built on plain lists and sharing no code with the
 * reducers. Tests compare its result for each command with the reducers' result.
 */
export class RegistryOracle {
  created = false;
  hosts: Host[] = [];
  removed: string[] = [];
  zones: { readonly id: number; readonly name: string }[] = [];
  distances: { readonly from: string; readonly to: string; readonly distance: number }[] = [];
  /** Source zone ids in the weights table, including those without distances. */
  rows: string[] = [];
  nodes: {
    readonly uuid: string;
    readonly zone: number;
    readonly uri: string;
    /** The node's name as `host:name`. */
    readonly called: string;
    /** The plaintext login, even if it is stored encrypted. */
    readonly login: string | null;
  }[] = [];
  /** Id of the key that encrypts logins. */
  loginKey: string | null = null;
  issuer: string | null = null;
  issuerChain: string | null = null;
  /** The next CA of a pending renewal. */
  successor: { readonly certificate: string; readonly key: string } | null = null;
  /** When the CA was switched, while the former one is trusted. */
  switchedAt: number | null = null;
  /** Candidate pool size, or null before the cluster is created. */
  pool: number | null = null;
  lets: "replace" | "open" = "replace";
  racks = false;
  placement = "sparse";
  license = "";
  suffixes: readonly string[] = [];
  authority = "";
  shortest = 1;
  replaces = true;
  tags: readonly string[] = [];
  groups: { readonly uuid: string; readonly name: string; readonly tags: readonly string[] }[] = [];
  sets: readonly ReplicaGroup[] = [];
  routers: readonly string[] = [];
  buckets: number | null = null;
  /** Bucket count that the existing data is sharded into. */
  filled: number | null = null;
  /** Former bucket count whose data was deleted to allow a new count. */
  emptied: number | null = null;
  applied: readonly {
    readonly version: number;
    readonly frozen: ConfigSnapshot;
    readonly emptied?: number | null;
  }[] = [];
  chairs: readonly PrimaryRecord[] = [];
  teams: readonly ServiceClusterModel[] = [];
  guests: readonly InstanceModel[] = [];
  nets: readonly Net[] = [];
  /** Job filters. None of the generated filters matches any job. */
  rules: readonly { readonly uuid: string; readonly action: string }[] = [];
  /** Submitted jobs, each with its rejection kind if it failed. */
  jobs: readonly { readonly id: number; readonly error: string | null }[] = [];
  accounts: Account[] = [];
  permits: JoinToken[] = [];
  /** Login tokens. */
  tickets: {
    /** For a token issued for scripts, the uid of its account. */
    readonly script?: number;
    readonly id: string;
    readonly of: string;
    readonly until: number;
    /** The parent token. A token expires or is revoked with its parent. */
    readonly from: string | null;
  }[] = [];
  uids = 0;
  zoneIds = 0;
  accountIds = 0;
  versionIds = 0;
  setIds = 0;
  teamIds = 0;
  jobIds = 0;
  now = 0;
  /** Index of the log entry being applied. `by` is the user who submitted it. */
  index = 0;
  by = "a";
  /** Time at which each failed member was marked as failed. */
  readonly #failedSince = new Map<string, number>();

  /** Advances the log's time, which never goes backwards. */
  passes(at: number): void {
    if (at > this.now) this.now = at;
  }

  // oxlint-disable-next-line complexity -- one case per command, side by side
  expect(command: Command): Expected {
    if (isForScalingGroup(command))
      throw new Error(`${command.type} is drawn by the tests of scaling groups`);
    switch (command.type) {
      case "cluster.create": {
        if (this.created || this.hosts.length > 0) return reject("cluster_exists");
        if (command.rack_aware && command.member.rack_id === null) return reject("rack_id_required");
        this.created = true;
        this.pool = 10;
        this.racks = command.rack_aware;
        this.uids += 1;
        this.accountIds += 1;
        const firstHost = { ...hostOf(command.member), ...HOST_DEFAULTS };
        this.hosts.push({ ...firstHost, uid: this.uids, status: "active", settled: true });
        const others = this.accounts.filter(({ name }) => name !== command.admin.name);
        const first = { uid: this.accountIds, name: command.admin.name, admin: true, looks: false };
        this.accounts = [...others, { ...first, born: this.now, shut: false, trail: [] }];
        return accept({ uid: this.uids });
      }
      case "member.add":
        return this.#addMember(command);
      case "member.set_network":
        if (!this.hosts.some(({ peer }) => peer === command.peer)) return reject("member_not_found");
        return command.range.endsWith("/12") ? accept() : reject("bad_request");
      case "member.activate":
      case "member.update":
      case "member.configure":
      case "member.set_failed":
      case "member.remove": {
        const [known] = this.hosts.filter(({ peer }) => peer === command.peer);
        if (this.removed.includes(command.peer)) return reject("member_removed");
        if (known === undefined) return reject("member_not_found");
        const others = this.hosts.filter((host) => host !== known);
        if (command.type === "member.update") {
          const { memory_bytes: memory = known.memory, flash_bytes: flash = known.flash } = command;
          const { software_version: runs } = command;
          const isCurrent = runs === undefined ? known.isCurrent : runs === SOFTWARE_VERSION;
          const declared = command.engines?.map(({ uuid }) => uuid);
          const name = command.name ?? known.name;
          if (name !== known.name && others.some((host) => host.name === name))
            return reject("member_name_exists");
          this.hosts = [
            ...others,
            { ...known, name, memory, flash, isCurrent, engines: declared ?? known.engines },
          ];
          this.nodes = this.nodes.map((node) => {
            if (!node.called.startsWith(`${known.name}:`)) return node;
            if (node.uuid === known.uuid) return { ...node, called: agentOf(name) };
            return known.engines.includes(node.uuid) ? { ...node, called: `${name}:${node.uuid}` } : node;
          });
          return accept();
        }
        if (command.type === "member.configure") {
          const { rack_id, max_listeners: listeners = known.listeners } = command;
          const requested = command.group;
          const group = requested === undefined ? known.group : requested === "" ? null : requested;
          if (group !== null && !this.groups.some(({ uuid }) => uuid === group))
            return reject("group_not_found");
          const taken =
            known.rack !== null && rack_id !== undefined && !equalsIgnoreCase(known.rack, rack_id);
          if (taken) return reject("member_has_rack");
          const rack = known.rack ?? (rack_id === undefined ? null : this.#canonicalRack(rack_id));
          this.hosts = [...others, { ...known, rack, listeners, group }];
          return accept();
        }
        if (command.type === "member.activate") {
          const failed = known.status === "active" && known.failed;
          this.hosts = [...others, { ...known, status: "active", settled: true, failed }];
          return accept();
        }
        if (command.type === "member.set_failed") {
          const failed = known.settled && command.failed;
          if (failed && !known.failed) this.#failedSince.set(known.peer, this.now);
          this.hosts = [...others, { ...known, failed }];
          return accept();
        }
        if (others.length === 0) return reject("bad_request");
        this.hosts = others;
        this.removed.push(command.peer);
        return accept();
      }
      case "cluster.configure": {
        if (!this.created) return reject("not_in_cluster");
        const { rack_aware: racks = this.racks } = command;
        if (this.racks && !racks) return reject("change_refused");
        if (racks && this.hosts.some(({ rack }) => rack === null)) return reject("change_refused");
        this.racks = racks;
        this.pool = command.candidate_pool_size ?? this.pool;
        this.lets = command.repair_policy ?? this.lets;
        this.placement = command.policy?.default_shards_placement ?? this.placement;
        this.license = command.license ?? this.license;
        this.suffixes = command.dns_suffixes?.map(({ name }) => name) ?? this.suffixes;
        this.authority = command.trusted_ca ?? this.authority;

        this.shortest = command.password_min_length ?? this.shortest;
        this.replaces = command.automatic_failover ?? this.replaces;

        return accept();
      }
      case "user.create": {
        if (this.accounts.some(({ name }) => name === command.name)) return reject("user_exists");
        this.accountIds += 1;
        const admin = command.role === "admin";
        const own = { uid: this.accountIds, name: command.name, admin, looks: command.role === "viewer" };
        this.accounts.push({ ...own, born: this.now, shut: false, trail: this.#trail() });
        return accept({ uid: this.accountIds });
      }
      case "user.update":
      case "user.delete": {
        const [known] = this.accounts.filter(({ name }) => name === command.name);
        if (known === undefined) return reject("user_not_found");
        const others = this.accounts.filter((account) => account !== known);
        const loses =
          command.type === "user.delete" || command.role === "viewer" || command.role === "operator";
        if (loses && known.admin && !others.some(({ admin }) => admin)) return reject("change_refused");
        this.accounts = others;
        if (command.type === "user.delete" || (loses && known.admin)) {
          this.permits = this.permits.filter(({ maker, user }) => maker !== known.name || user !== null);
        }
        if (command.type === "user.delete") return accept();
        const admin = command.role === undefined ? known.admin : command.role === "admin";
        const opens = command.verifier !== undefined;
        const looks = command.role === undefined ? known.looks : command.role === "viewer";
        const rises = (admin && !known.admin) || (known.looks && !looks);
        const isGift = this.by !== known.name && (opens || rises);
        const trail = isGift ? this.#trail() : known.trail;
        this.accounts.push({ ...known, admin, looks, shut: known.shut && !opens, trail });
        return accept({ uid: known.uid });
      }
      case "user.revoke": {
        const { name: thief, since, verifier } = command;
        const owner = this.accounts.find(({ name }) => name === thief);
        if (owner !== undefined && verifier === undefined) return reject("bad_request");
        const theirs = this.accounts.filter(
          ({ name, trail }) => name !== thief && tracesBackTo(trail, thief, since),
        );
        const names = theirs.map(({ name }) => name);
        if (!this.accounts.some(({ name, admin }) => admin && !names.includes(name)))
          return reject("change_refused");
        const isBad = ({ maker, made }: JoinToken): boolean =>
          names.includes(maker) || tracesBackTo([[maker, made], ...this.#trailOf(maker)], thief, since);
        this.permits = this.permits.filter((one) => one.user !== null || !isBad(one));
        this.#revokeLoginTokens(
          this.tickets.filter(({ of }) => [thief, ...names].includes(of)).map(({ id }) => id),
        );
        this.accounts = this.accounts
          .filter((one) => !theirs.includes(one) || one.born < since)
          .map((one) => {
            if (one === owner) return { ...one, shut: false };
            return theirs.includes(one) ? { ...one, admin: false, looks: true, shut: true } : one;
          });
        return accept();
      }
      case "token.create": {
        if (this.permits.some(({ id }) => id === command.id)) return reject("bad_request");
        const until = this.now + command.ttl_ms;
        this.permits.push({ id: command.id, until, maker: command.created_by, made: this.now, user: null });
        return accept({ expires_at: until });
      }
      case "login_token.create": {
        const { id, user: of, login } = command;
        const from = command.parent ?? null;
        if (!this.accounts.some(({ name, uid, shut }) => name === of && uid === login.uid && !shut))
          return reject("unauthenticated");
        if (this.tickets.some((one) => one.id === id)) return reject("bad_request");
        const [source] = this.tickets.filter((one) => one.id === from);
        const lasts = source?.until ?? Infinity;
        if (from !== null && (source?.of !== of || lasts <= this.now)) return reject("unauthenticated");
        const kept = this.tickets.filter(
          ({ until, script }) => until + (script !== undefined ? 720 : 1) * HOUR_MS > this.now,
        );
        this.tickets = [...kept, { id, of, until: Math.min(lasts, this.now + command.ttl_ms), from }];
        return accept();
      }
      case "login_token.issue": {
        const { id, user: of, login } = command;
        const isIn = (who: string, number: number): boolean =>
          this.accounts.some(({ name, uid, shut }) => name === who && uid === number && !shut);
        if (!isIn(of, login.uid)) return reject("unauthenticated");
        if (this.tickets.some((one) => one.id === id)) return reject("bad_request");
        const over = this.tickets.filter(
          (one) =>
            one.script !== undefined && (one.until + 720 * HOUR_MS <= this.now || !isIn(one.of, one.script)),
        );
        this.#revokeLoginTokens(over.map((one) => one.id));
        const until = this.now + command.ttl_ms;
        this.tickets.push({ id, of, until, from: null, script: login.uid });
        return accept({ expires_at: until });
      }
      case "login_token.revoke": {
        if (!this.tickets.some(({ id }) => id === command.id)) return reject("token_not_found");
        this.#revokeLoginTokens([command.id]);
        return accept();
      }
      case "token.revoke": {
        if (!this.permits.some(({ id }) => id === command.id)) return reject("token_not_found");
        this.permits = this.permits.filter(({ id }) => id !== command.id);
        return accept();
      }
      case "zone.create": {
        if (this.zones.some(({ name }) => name === command.name)) return reject("zone_exists");
        this.zoneIds += 1;
        this.zones.push({ id: this.zoneIds, name: command.name });
        return accept({ id: this.zoneIds });
      }
      case "zone.rename": {
        if (!this.hasZone(command.id)) return reject("zone_not_found");
        const others = this.zones.filter(({ id }) => id !== command.id);
        if (others.some(({ name }) => name === command.name)) return reject("zone_exists");
        this.zones = [...others, { id: command.id, name: command.name }];
        return accept();
      }
      case "zone.delete": {
        if (!this.hasZone(command.id)) return reject("zone_not_found");
        if (this.nodes.some(({ zone }) => zone === command.id)) return reject("zone_in_use");
        const gone = String(command.id);
        this.zones = this.zones.filter(({ id }) => id !== command.id);
        this.rows = this.rows.filter((row) => row !== gone);
        this.distances = this.distances.filter(({ from, to }) => from !== gone && to !== gone);
        return accept();
      }
      case "zones.set_weights": {
        const cells = Object.entries(command.weights).flatMap(([from, row]) =>
          Object.entries(row).map(([to, distance]) => ({ from, to, distance })),
        );
        const rows = Object.keys(command.weights);
        const ids = [...rows, ...cells.map(({ to }) => to)];
        if (!ids.every((id) => this.zones.some((zone) => String(zone.id) === id)))
          return reject("zones_weights_error");
        if (cells.some(({ from, to, distance }) => from === to && distance > 0))
          return reject("zones_weights_error");
        this.rows = rows;
        this.distances = cells;
        return accept();
      }
      case "node.register": {
        const host = this.#hostWith(command.uuid);
        if (host === undefined) return reject("node_not_discovered");
        if (this.nodes.some(({ uuid }) => uuid === command.uuid)) return reject("node_already_registered");
        if (!this.hasZone(command.zone_id)) return reject("zone_not_found");
        const { uuid, zone_id: zone, uri } = command;
        const called = uuid === host.uuid ? agentOf(host.name) : `${host.name}:${uuid}`;
        this.nodes.push({ uuid, zone, uri, called, login: this.#loginIn(command) });
        return accept();
      }
      case "node.update": {
        const [known] = this.nodes.filter(({ uuid }) => uuid === command.uuid);
        if (known === undefined) return reject("node_not_registered");
        const zone = command.zone_id ?? known.zone;
        if (!this.hasZone(zone)) return reject("zone_not_found");
        const others = this.nodes.filter((node) => node !== known);
        const { uri = known.uri } = command;
        this.nodes = [...others, { ...known, zone, uri, login: this.#loginIn(command) ?? known.login }];
        return accept();
      }
      case "node.unregister": {
        const others = this.nodes.filter(({ uuid }) => uuid !== command.uuid);
        if (others.length === this.nodes.length) return reject("node_not_registered");
        if (this.sets.some(({ parts }) => parts.some(({ uuid }) => uuid === command.uuid)))
          return reject("node_in_use");
        this.nodes = others;
        this.routers = this.routers.filter((uuid) => uuid !== command.uuid);
        return accept();
      }
      case "login_key.use": {
        if (this.loginKey !== command.instead_of) return reject("precondition_failed");
        this.loginKey = command.id;
        return accept();
      }
      case "audit.record":
        return accept();
      case "authority.set":
        if (!this.created) return reject("not_in_cluster");
        if ("instead_of" in command && this.issuer !== command.instead_of) return reject("change_refused");
        if (this.issuerChain !== command.certificate) [this.successor, this.switchedAt] = [null, null];
        [this.issuer, this.issuerChain] = [command.key, command.certificate];
        return accept();
      case "authority.prepare":
        if (this.issuer === null) return reject("not_found");
        if ((this.successor?.key ?? null) !== command.instead_of || command.certificate === this.issuerChain)
          return reject("change_refused");
        this.successor = command;
        return accept();
      case "authority.switch":
        if (this.issuer === null) return reject("not_found");
        if (this.successor?.certificate !== command.certificate) return reject("change_refused");
        [this.issuer, this.issuerChain] = [this.successor.key, command.certificate];
        [this.successor, this.switchedAt] = [null, this.now];
        return accept();
      case "authority.cancel":
        if (this.successor === null) return reject("change_refused");
        this.successor = null;
        return accept();
      case "authority.retire":
        if (this.switchedAt !== command.replaced_at) return reject("change_refused");
        this.switchedAt = null;
        return accept();
      case "logins.seal":
        return accept();
      case "group.create": {
        const taken = ({ uuid, name }: { uuid: string; name: string }) =>
          uuid === command.uuid || name === command.name;
        if (this.groups.some(taken)) return reject("group_exists");
        this.groups.push({ uuid: command.uuid, name: command.name, tags: sortedUnique(command.tags) });
        return accept();
      }
      case "group.update": {
        const [known] = this.groups.filter(({ uuid }) => uuid === command.uuid);
        if (known === undefined) return reject("group_not_found");
        const others = this.groups.filter((group) => group !== known);
        const { name = known.name } = command;
        if (others.some((other) => other.name === name)) return reject("group_exists");
        const tags = command.tags === undefined ? known.tags : sortedUnique(command.tags);
        this.groups = [...others, { uuid: known.uuid, name, tags }];
        return accept();
      }
      case "group.delete": {
        const others = this.groups.filter(({ uuid }) => uuid !== command.uuid);
        if (others.length === this.groups.length) return reject("group_not_found");
        if (this.hosts.some(({ group }) => group === command.uuid)) return reject("group_in_use");
        this.groups = others;
        this.nets = this.nets.map((net) => ({
          ...net,
          groups: net.groups.filter((uuid) => uuid !== command.uuid),
        }));
        return accept();
      }
      case "group.assign": {
        if (!this.groups.some(({ uuid }) => uuid === command.uuid)) return reject("group_not_found");
        if (command.members.some((peer) => this.hosts.every((host) => host.peer !== peer)))
          return reject("member_not_found");
        this.hosts = this.hosts.map((host) =>
          command.members.includes(host.peer) ? { ...host, group: command.uuid } : host,
        );
        return accept();
      }
      case "tags.add":
      case "tags.remove":
        return this.#tags(command);
      case "member.set_host_parameters": {
        if (!this.hosts.some(({ peer }) => peer === command.peer)) return reject("member_not_found");
        const spindles = command.host_parameters.spindle_count ?? null;
        this.hosts = this.hosts.map((host) => (host.peer === command.peer ? { ...host, spindles } : host));
        return accept();
      }
      case "member.assign_role":
        return this.#role(command);
      case "replicaset.create":
      case "replicaset.update": {
        const known = this.sets.some(({ uuid }) => uuid === command.uuid);
        if (known && command.type === "replicaset.create") return reject("replicaset_exists");
        if (!known && command.type === "replicaset.update") return reject("replicaset_not_found");
        return this.#putReplicaSet(command.uuid, command.nodes, command.promise, command.name);
      }
      case "replicaset.reserve_uid": {
        const { uid = this.setIds + 1 } = command;
        if (uid <= this.setIds) return reject("bad_request");
        this.setIds = uid;
        return accept({ uid });
      }
      case "replicaset.delete": {
        const others = this.sets.filter(({ uuid }) => uuid !== command.uuid);
        if (others.length === this.sets.length) return reject("replicaset_not_found");
        this.sets = others;
        return accept();
      }
      case "replicaset.set_master": {
        const [known] = this.sets.filter(({ uuid }) => uuid === command.uuid);
        if (known === undefined) return reject("replicaset_not_found");
        const node = this.#resolveNode(command.node);
        if (node === null) return reject("node_not_registered");
        if (!known.parts.some(({ uuid }) => uuid === node)) return reject("node_not_in_replicaset");
        const parts = known.parts.map(({ uuid, off }) => ({ uuid, off: off && uuid !== node }));
        this.sets = [...this.sets.filter((set) => set !== known), { ...known, master: node, parts }];
        return accept();
      }
      case "replicaset.add_node": {
        const [known] = this.sets.filter(({ uuid }) => uuid === command.uuid);
        if (known === undefined) return reject("replicaset_not_found");
        const { master: leads = false, off } = command;
        const node = this.#resolveNode(command.node) ?? command.node;
        const primary = leads ? node : known.master;
        const there = known.parts.some(({ uuid }) => uuid === node);
        const parts = there ? known.parts : [...known.parts, { uuid: node, off: false }];
        return this.#putReplicaSet(
          known.uuid,
          parts.map((part) => ({
            uuid: part.uuid,
            master: part.uuid === primary,
            off: part.uuid === node && off !== undefined ? off : part.off,
          })),
        );
      }
      case "router.assign": {
        if (!this.nodes.some(({ uuid }) => uuid === command.uuid)) return reject("node_not_registered");
        this.routers = [...new Set([...this.routers, command.uuid])];
        return accept();
      }
      case "router.release": {
        this.routers = this.routers.filter((uuid) => uuid !== command.uuid);
        return accept();
      }
      case "sharding.set": {
        const requested = command.bucket_count ?? this.buckets ?? this.filled ?? 3000;
        if (requested !== this.buckets) this.emptied = null;
        if (command.force === true && requested !== this.filled) this.emptied = this.filled ?? this.emptied;
        this.buckets = requested;
        return accept();
      }
      case "config.apply":
        return this.#isApplicable(this, this.emptied) ? this.#addConfigVersion() : reject("cfg_error");
      case "database.change":
        return this.#changeDatabase(command, null);
      case "database.promote":
        return this.#changeDatabase({ uuid: command.uuid }, command.node);
      case "sharding.change": {
        const running = this.applied[0]?.frozen ?? NOTHING_APPLIED;
        const buckets = command.bucket_count ?? running.buckets ?? this.filled ?? 3000;
        const kept = buckets === running.buckets ? (this.applied[0]?.emptied ?? null) : null;
        const emptied = (command.force === true && buckets !== this.filled ? this.filled : null) ?? kept;
        if (!this.#isApplicable({ ...running, buckets }, emptied)) return reject("cfg_error");
        if (running.buckets === null || this.buckets !== null)
          this.expect({ ...command, type: "sharding.set", rebalancer: {} });
        return this.#addConfigVersion({ ...running, buckets }, emptied, null);
      }
      case "config.restore": {
        const [known] = this.applied.filter(({ version }) => version === command.version);
        if (known === undefined) return reject("not_found");
        const { zones, nodes } = known.frozen;
        const buckets = known.frozen.buckets === null ? null : (this.filled ?? known.frozen.buckets);
        const sets = this.#assignSetIds(known.frozen.sets);
        Object.assign(this, known.frozen, {
          zones: [...zones],
          nodes: [...nodes],
          buckets,
          emptied: null,
          sets,
        });
        return this.#addConfigVersion();
      }
      case "config.clean": {
        this.sets = [];
        this.routers = [];
        this.buckets = null;
        this.emptied = null;
        if (command.nodes) this.nodes = [];
        return accept();
      }
      case "master.restore": {
        const { replicaset: set, node: by, job } = command;
        const [newest] = this.applied;
        const parts = newest?.frozen.sets.find(({ uuid }) => uuid === set)?.parts ?? [];
        if (!parts.some(({ uuid, off }) => uuid === by && !off)) return reject("node_not_in_replicaset");
        const [known] = this.chairs.filter((record) => record.set === set);
        if (known !== undefined && known.brought !== null && known.brought.job === job)
          return reject("change_refused");
        const defaults = {
          sat: null,
          where: null,
          version: 0,
          away: null,
          synced: null,
          around: null,
          over: null,
          pen: null,
        };
        const hadPrimary = known !== undefined && known.sits !== null;
        const record: PrimaryRecord = {
          ...(known ?? defaults),
          set,
          term: this.index,
          sits: null,
          sat: known?.sits ?? known?.sat ?? null,
          comes: null,
          empty: known?.empty ?? false,
          position: null,
          used: true,
          over: hadPrimary ? (newest?.version ?? null) : (known?.over ?? null),
          brought: { at: this.index, by, job, open: true },
        };
        this.chairs = [...this.chairs.filter((one) => one !== known), record];
        return accept();
      }
      case "master.release":
      case "master.released":
      case "master.grant":
      case "master.synced":
      case "master.writes":
      case "master.serve": {
        const { replicaset: set, term } = command;
        const [known] = this.chairs.filter((record) => record.set === set);
        const [newest] = this.applied;
        const parts = newest?.frozen.sets.find(({ uuid }) => uuid === set)?.parts ?? [];
        const may = (node: string) => parts.some(({ uuid, off }) => uuid === node && !off);
        const sits = (record: Omit<PrimaryRecord, "set" | "term" | "pen">): Expected => {
          const others = this.chairs.filter((one) => one !== known);
          this.chairs = [...others, { ...record, set, term: this.index, pen: known?.pen ?? null }];
          return accept();
        };
        if (term !== (known?.term ?? 0)) return reject("change_refused");
        const used = known?.used ?? false;
        /** Updates a replica list for a promotion: adds the former primary and removes the new one. */
        const after = (before: readonly string[] | null, node: string | null): readonly string[] | null => {
          const last = known?.sits ?? known?.sat ?? null;
          if (before === null || node === null) return before;
          return [...new Set([...before, ...(last === null ? [] : [last])])].filter((one) => one !== node);
        };
        /**
         * Updates the staged replica set so that the next configuration version does not reinstate the former primary.
         */
        const stays = (sat: string | null, node: string): void => {
          const has = (parts: ReplicaGroup["parts"]) => parts.some(({ uuid, off }) => uuid === node && !off);
          this.sets = this.sets.map((group) =>
            group.uuid === set && group.master === sat && has(group.parts)
              ? { ...group, master: node }
              : group,
          );
        };
        const replicasAfter = (node: string | null) => ({
          synced: after(known?.synced ?? null, node),
          around: after(known?.around ?? null, node),
        });
        const over = newest?.version ?? null;
        if (command.type === "master.synced") {
          if (known === undefined || known.sits === null) return reject("change_refused");
          const [synced, around] = [command.nodes, command.among].map((named) =>
            [...new Set(named)].filter((one) => one !== known.sits),
          ) as [string[], string[]];
          const updated = { ...known, synced, around };
          this.chairs = this.chairs.map((one) => (one === known ? updated : one));
          return accept();
        }
        if (command.type === "master.writes") {
          if (known === undefined || known.sits === null) return reject("change_refused");
          const updated = { ...known, pen: `${known.sits} ${term}` };
          this.chairs = this.chairs.map((one) => (one === known ? updated : one));
          return accept();
        }
        if (command.type === "master.serve") {
          if (known === undefined || known.sits === null) return reject("change_refused");
          const stays = { ...known, used: true, away: command.lease_ms };
          this.chairs = this.chairs.map((one) => (one === known ? stays : one));
          return accept();
        }
        if (command.type === "master.grant") {
          if (known !== undefined && known.sits !== null) return reject("change_refused");
          const { node, position, version } = command;
          const brought = known?.brought ?? null;
          if (brought !== null && brought.open && brought.by !== node) return reject("change_refused");
          if (!may(node)) return reject("node_not_in_replicaset");
          const sat = known?.sat ?? null;
          stays(sat, node);
          const where = this.#hostWith(node)?.peer ?? null;
          const assignment = { sits: node, sat, where, comes: null, empty: false };
          const isFirst = brought !== null && brought.open;
          const others = isFirst ? { synced: [], around: [] } : replicasAfter(node);
          const back = brought === null ? null : { ...brought, open: false };
          return sits({
            ...assignment,
            position,
            version,
            used,
            away: null,
            ...others,
            over: null,
            brought: back,
          });
        }
        if (known === undefined) return reject("change_refused");
        const sat = known.sits ?? known.sat;
        if (command.type === "master.release") {
          const { next: comes, version } = command;
          if (known.sits === null) return reject("change_refused");
          if (comes !== null && !may(comes)) return reject("node_not_in_replicaset");
          return sits({
            sits: null,
            sat,
            where: known.where,
            comes,
            empty: false,
            position: null,
            version,
            used,
            away: known.away,
            synced: known.synced,
            around: known.around,
            over,
            brought: known.brought,
          });
        }
        if (known.empty) return reject("change_refused");
        const { position } = command;
        const next = known.comes !== null && position !== null && may(known.comes) ? known.comes : null;
        const where = next === null ? known.where : (this.#hostWith(next)?.peer ?? null);
        const assignment = { sits: next, sat, where, comes: null, empty: next === null };
        const was = known.sits === null ? known.over : over;
        if (next !== null) stays(sat, next);
        return sits({
          ...known,
          ...assignment,
          position,
          away: null,
          ...replicasAfter(next),
          over: next === null ? was : null,
        });
      }
      case "servicecluster.report": {
        for (const { name, binary, hosts } of command.clusters) {
          const [known] = this.teams.filter((team) => team.name === name && team.binary === binary);
          const others = this.teams.filter((team) => team !== known);
          const forgets = hosts.length === 0 && (known === undefined || known.off === false);
          if (forgets && (known?.extras ?? DEFAULT_REPLICATION) === DEFAULT_REPLICATION) this.teams = others;
          else {
            this.teamIds += known === undefined ? 1 : 0;
            const team = known ?? { id: this.teamIds, name, binary, off: false, extras: DEFAULT_REPLICATION };
            this.teams = [...others, { ...team, hosts: [...new Set(hosts)].sort((a, b) => a - b) }];
          }
        }
        return accept();
      }
      case "servicecluster.enable":
      case "servicecluster.disable":
      case "servicecluster.set": {
        const [known] = this.teams.filter(({ id }) => id === command.id);
        if (known === undefined) return reject("service_cluster_not_found");
        const others = this.teams.filter((team) => team !== known);
        if (command.type === "servicecluster.set") {
          const [status, frozen, backend] = JSON.parse(known.extras) as unknown[];
          const extras = JSON.stringify([
            command.replication_status === undefined ? status : command.replication_status,
            command.frozen ?? frozen,
            command.active_backend_id === undefined ? backend : command.active_backend_id,
          ]);
          this.teams = [...others, { ...known, extras }];
        } else {
          const off = command.type === "servicecluster.disable" ? command.reason : false;
          this.teams = [...others, { ...known, off }];
        }
        return accept();
      }
      case "level.raise": {
        if (!this.created) return reject("not_in_cluster");
        return accept();
      }
      case "job.submit": {
        const commands = command.ops.flatMap(({ steps }) =>
          steps.flatMap((step) => (step.do === "commands" ? (step.commands as Command[]) : [])),
        );
        this.jobIds += 1;
        const id = this.jobIds;
        this.jobs = [...this.jobs, { id, error: this.#applyAtomically(commands) }];
        return accept({ id });
      }
      case "job.cancel": {
        const job = this.jobs.find(({ id }) => id === command.id);
        return job === undefined
          ? reject("not_found")
          : accept({ status: job.error === null ? "success" : "error" });
      }
      case "instance.create": {
        const { name, host, memory } = command;
        if (this.guests.some((one) => one.uuid === command.uuid || equalsIgnoreCase(one.name, name)))
          return reject("instance_exists");
        if (memory.min > memory.max) return reject("bad_request");
        const closed = this.#placementError(host);
        if (closed !== null) return closed;
        const used = this.guests
          .filter(
            (one) =>
              one.wanted !== "offline" &&
              [[one.host, one.next, one.former].find(isSet), one.flight?.to].includes(host ?? ""),
          )
          .reduce((sum, one) => sum + one.memory, 0);
        if (host !== null && used + memory.max > (command.memory_room ?? Infinity))
          return reject("no_host_fits");
        const at = { host, next: null, former: null, free: host === null, term: this.index };
        const guest = {
          uuid: command.uuid,
          name,
          wanted: command.wanted,
          memory: memory.max,
          tags: [],
          ...at,
        };
        this.guests = [
          ...this.guests,
          { ...guest, leaves: false, isMachine: command.kind === "vm", flight: null },
        ];
        return accept();
      }
      case "instance.change":
      case "instance.rename":
      case "instance.start":
      case "instance.stop":
      case "instance.restart":
      case "instance.reinstall":
      case "instance.made":
      case "instance.delete":
      case "instance.deleted":
      case "instance.release":
      case "instance.released":
      case "instance.place":
      case "instance.arrived":
      case "instance.migrate":
      case "instance.migrated":
      case "instance.stays":
      case "instance.mirror":
      case "instance.behind":
      case "instance.caught_up":
      case "instance.trust":
        return this.#applyInstanceCommand(command);
      case "network.create":
      case "network.update":
      case "network.delete":
      case "network.connect":
      case "network.disconnect":
        return this.#nets(command);
      case "job_filter.set": {
        const others = this.rules.filter(({ uuid }) => uuid !== command.uuid);
        this.rules = [...others, { uuid: command.uuid, action: command.action }];
        return accept();
      }
      case "job_filter.delete": {
        const others = this.rules.filter(({ uuid }) => uuid !== command.uuid);
        if (others.length === this.rules.length) return reject("not_found");
        this.rules = others;
        return accept();
      }
      case "job.report":
      case "job.expire":
      case "job.move":
      case "sharding.bootstrap":
      case "sharding.bootstrapped":
        throw new Error("it is judged in configuration.test.ts");
      case "settings.change":
        throw new Error("it is checked in test/contract/native/settings.test.ts");
      case "image.add":
      case "image.remove":
      case "secret.set":
      case "secret.remove":
      case "secret.reencrypt":
        throw new Error("it is checked in test/contract/native/images-and-secrets.test.ts");
      case "acme.set_account":
      case "acme.track_names":
      case "acme.mark_key":
      case "acme.ordered":
      case "acme.issued":
      case "acme.failed":
      case "acme.retry":
      case "acme.reencrypt":
      case "acme.renew":
      case "acme.suggested":
      case "acme.revoked":
      case "acme.deactivation_failed":
        throw new Error("it is checked in test/unit/shared/acme/");
      case "values.encrypt":
        throw new Error("it is checked in test/unit/agent/controllers/value-encryption.test.ts");
      case "task.define":
      case "task.remove":
      case "task.advance":
      case "run.request":
      case "run.stop":
      case "run.place":
      case "run.release":
      case "run.wait":
      case "run.start":
      case "run.end":
        throw new Error("it is checked in test/sim/tasks/");
      case "volume.create":
      case "volume.change":
      case "volume.made":
      case "volume.delete":
      case "volume.mirror":
      case "volume.behind":
      case "volume.caught_up":
      case "volume.resume":
      case "volume.move":
      case "volume.switch":
      case "volume.abandon":
        throw new Error("it is checked in volumes.test.ts");
      case "rehearsal.start":
        throw new Error("it is checked in held-workloads.test.ts");
      case "user.declare":
        throw new Error("it is checked in test/contract/native/manifest.test.ts");
      case "config.move_nodes":
        throw new Error("it is checked in host-addresses.test.ts");
      case "job.log":
        throw new Error("it is checked in stop-timeouts.test.ts");
      case "instance.reserve":
        throw new Error("it is checked in image-preparation.test.ts");
      case "replicaset.abandon":
        throw new Error("it is checked in create-rollback.test.ts");
      case "job.plan":
      case "job.plans":
      case "job.advance":
        return accept();
    }
  }

  /** Applies all commands or none. Returns the first rejection, or null on success. */
  #applyAtomically(commands: readonly Command[]): string | null {
    const before = Object.assign({}, this, structuredClone(this.#lists()));
    const since = [...this.#failedSince];
    for (const command of commands) {
      const expected = this.expect(command);
      if (!("refused" in expected)) continue;
      Object.assign(this, before);
      this.#failedSince.clear();
      for (const [peer, at] of since) this.#failedSince.set(peer, at);
      return expected.refused;
    }
    return null;
  }

  /** Returns the lists that are mutated in place and must be cloned for a rollback. */
  #lists(): Pick<
    RegistryOracle,
    "hosts" | "removed" | "accounts" | "permits" | "zones" | "nodes" | "groups"
  > {
    const { hosts, removed, accounts, permits, zones, nodes, groups } = this;
    return { hosts, removed, accounts, permits, zones, nodes, groups };
  }

  /** Resolves a UUID or `host:name` to a node UUID, preferring a node whose host is a member. Null if none matches. */
  #resolveNode(text: string): string | null {
    if (this.nodes.some(({ uuid }) => uuid === text)) return text;
    const called = this.nodes.filter((node) => node.called === text).map(({ uuid }) => uuid);
    const there = called.filter((uuid) => this.#hostWith(uuid) !== undefined);
    return there.toSorted()[0] ?? called.toSorted()[0] ?? null;
  }

  /** Returns a node's host. If several declare the node, prefers the one where it was last primary, then the oldest. */
  #hostWith(node: string): Host | undefined {
    const having = this.hosts
      .filter(({ uuid, engines }) => [uuid, ...engines].includes(node))
      .toSorted((one, other) => one.uid - other.uid);
    const records = this.chairs
      .filter(({ sits, sat, where }) => (sits ?? sat) === node && having.some(({ peer }) => peer === where))
      .toSorted((one, other) => other.term - one.term || (one.set < other.set ? 1 : -1));
    return having.find(({ peer }) => peer === records[0]?.where) ?? having[0];
  }

  /** Creates or replaces the replica set with the given UUID. */
  #putReplicaSet(
    uuid: string,
    requested: readonly { readonly uuid: string; readonly master?: boolean; readonly off?: boolean }[],
    promise?: string,
    requestedName?: string,
  ): Expected {
    const names = requested.map((part) => part.uuid);
    if (names.length === 0) return reject("replicaset_empty");
    if (names.some((name) => !this.nodes.some((node) => node.uuid === name)))
      return reject("node_not_registered");
    const unrelated = this.sets.filter((set) => set.uuid !== uuid).flatMap(({ parts }) => parts);
    if (unrelated.some((part) => names.includes(part.uuid))) return reject("node_in_use");
    const [primary, ...more] = requested.filter((part) => part.master === true);
    const twice = new Set(names).size < names.length;
    if (twice || primary === undefined || more.length > 0 || primary.off === true)
      return reject("bad_request");
    const parts = requested.map((part) => ({ uuid: part.uuid, off: part.off === true }));
    const before = this.sets.find((set) => set.uuid === uuid);
    const safe = promise === undefined ? before?.safe === true : promise === "safe";
    const others = this.sets.filter((set) => set !== before);
    const spec = requestedName;
    if (spec !== undefined && others.some((set) => set.name === spec)) return reject("bad_request");
    const name = spec ?? before?.name ?? null;
    const [set] = this.#assignSetIds([
      { uuid, master: primary.uuid, parts, safe, name, number: before?.number ?? null },
    ]);
    if (set !== undefined) this.sets = [...others, set];
    return accept();
  }

  /** Gives each replica set its current or former numeric id, or else the next free one in UUID order. */
  #assignSetIds(sets: readonly ReplicaGroup[]): readonly ReplicaGroup[] {
    return sets
      .toSorted((one, other) => (one.uuid < other.uuid ? -1 : 1))
      .map((set) => {
        const known = this.sets.find(({ uuid }) => uuid === set.uuid)?.number ?? set.number;
        if (known === null) this.setIds += 1;
        return { ...set, number: known ?? this.setIds };
      });
  }

  #isApplicable({ sets, routers, nodes, buckets }: ConfigSnapshot, emptied: number | null): boolean {
    const serving = new Set([...sets.flatMap(uuidsIn), ...routers]);
    const places = nodes.filter(({ uuid }) => serving.has(uuid)).map(({ uri }) => uri);
    const keepsBuckets = [null, this.filled].includes(buckets) || [null, emptied].includes(this.filled);
    return new Set(places).size === places.length && keepsBuckets;
  }

  /**
   * Saves a configuration as a new version, at the front of `applied`. If `requested` is given, the version asks only
   * that set, if any, for another primary. Otherwise it asks all but those that still name their lost primary.
   */
  #addConfigVersion(of: ConfigSnapshot = this, emptied = this.emptied, requested?: string | null): Expected {
    this.versionIds += 1;
    const { zones, distances, rows, nodes, sets, routers, buckets } = of;
    const frozen = { zones: [...zones], distances, rows, nodes: [...nodes], sets, routers, buckets };
    if (sets.length > 0) this.filled = buckets ?? this.filled;
    const [last] = this.applied;
    const renumber = (version: number): number => (version === last?.version ? this.versionIds : version);
    this.chairs = this.chairs
      .filter(({ set }) => sets.some(({ uuid }) => uuid === set))
      .map((one) => {
        const isNamed = last?.frozen.sets.some(({ uuid, master }) => uuid === one.set && master === one.sits);
        const namesLost =
          one.sits === null && sets.some(({ uuid, master }) => uuid === one.set && master === one.sat);
        const isRequest = requested === undefined ? !namesLost : requested === one.set;
        if (isRequest || isNamed === true) return one;
        return { ...one, version: renumber(one.version), over: one.over && renumber(one.over) };
      });
    this.applied = [{ version: this.versionIds, frozen, emptied }, ...this.applied].slice(0, VERSIONS_KEPT);
    return accept({ version: this.versionIds });
  }

  /** Models `database.change` and `database.promote`: one edit of the newest version, which the draft then gets too. */
  // oxlint-disable-next-line complexity -- the checks are in the order in which rejections take precedence
  #changeDatabase(edit: DatabaseEdit, promoted: string | null): Expected {
    const { version = 0, frozen = NOTHING_APPLIED, emptied = null } = this.applied[0] ?? {};
    const { uuid } = edit;
    const [running, staged] = [frozen.sets, this.sets].map((sets) => sets.find((set) => set.uuid === uuid));
    const before = running ?? staged;
    const listed: Readonly<DatabaseEdit["replicas"]> = edit.replicas ?? before?.parts;
    if (listed === undefined) return reject("replicaset_not_found");
    const [had, names] = [uuidsIn(before), listed.map((one) => one.uuid)];
    if (promoted !== null && !names.includes(promoted)) return reject("node_not_in_replicaset");
    const zone = frozen.zones.toSorted((a, b) => a.id - b.id).find(({ id }) => this.hasZone(id)) ??
      frozen.zones[0] ??
      this.zones.toSorted((a, b) => a.id - b.id)[0] ?? { id: this.zoneIds + 1, name: "default" };
    const recordOf = (node: string): NodeModel | undefined =>
      (uuidsIn(running).includes(node) ? frozen.nodes : [...this.nodes, ...frozen.nodes]).find(
        (one) => one.uuid === node,
      );
    const nodes: NodeModel[] = [];
    for (const { uuid: node, uri } of listed) {
      const [known, host] = [recordOf(node), this.#hostWith(node)];
      if (uri === undefined && known === undefined) return reject("node_not_registered");
      if (uri !== undefined && host === undefined) return reject("node_not_discovered");
      if (uri !== undefined && known !== undefined) return reject("node_already_registered");
      const fresh = {
        uuid: node,
        zone: zone.id,
        uri: uri ?? "",
        called: agentOf(host?.name ?? ""),
        login: null,
      };
      nodes.push(withLogin(known ?? fresh, edit, node));
    }
    const others = [frozen.sets, this.sets].map((sets) => sets.filter((set) => set.uuid !== uuid));
    const [runningElsewhere = [], stagedElsewhere = []] = others.map((sets) => sets.flatMap(uuidsIn));
    if (
      names.some(
        (node) => runningElsewhere.includes(node) || (!had.includes(node) && stagedElsewhere.includes(node)),
      )
    )
      return reject("node_in_use");
    if (names.length > 0 && others.flat().some(({ name }) => name === edit.name))
      return reject("bad_request");
    const { sits = null, version: followed = 0 } = this.chairs.find(({ set }) => set === uuid) ?? {};
    const preferred = version > followed ? [before?.master, sits] : [sits, before?.master];
    const base = before ?? { uuid, master: "", parts: [], safe: false, name: null, number: this.setIds + 1 };
    const after = names.length === 0 ? null : edited(base, edit, names, promoted, preferred);
    const isLeft = (node: string): boolean => had.includes(node) && !names.includes(node);
    const isDropped = (node: string): boolean => running !== undefined && isLeft(node);
    const zones = [zone, ...this.zones].filter(({ id }) => nodes.some((node) => node.zone === id));
    const next = {
      ...frozen,
      zones: [...frozen.zones, ...zones].filter(
        (one, i, all) => all.findIndex(({ id }) => id === one.id) === i,
      ),
      nodes: [
        ...frozen.nodes.filter((node) => !isDropped(node.uuid) && !names.includes(node.uuid)),
        ...nodes,
      ],
      sets: [...(others[0] ?? []), ...(after === null ? [] : [after])],
      routers: frozen.routers.filter((node) => !isDropped(node)),
    };
    const isPublished = running !== undefined || after !== null;
    if (isPublished && !this.#isApplicable(next, emptied)) return reject("cfg_error");

    if (after?.number === this.setIds + 1) this.setIds += 1;
    let drafted = before === undefined ? after : null;
    if (staged !== undefined && after !== null) {
      const merged = [
        ...uuidsIn(staged).filter((node) => !isLeft(node)),
        ...names.filter((node) => !had.includes(node)),
      ];
      const order = uuidsIn(staged).join() === had.join() ? names : [...new Set(merged)];
      const hasEnabled = order.some((node) => node === promoted || !isOffIn(staged, node));
      drafted = hasEnabled
        ? edited(staged, edit, order, order.includes(promoted ?? "") ? promoted : null, [
            staged.master,
            after.master,
          ])
        : edited(staged, edit, [...new Set([...order, after.master])], after.master, []);
      if (stagedElsewhere.includes(drafted.master)) drafted = null;
    }
    const model = names.find((node) => had.includes(node)) ?? before?.master ?? "";
    const stagedModel = this.nodes.find((one) => one.uuid === model && !stagedElsewhere.includes(model));
    const isStaged = stagedModel !== undefined && stagedModel.login !== recordOf(model)?.login;
    if (
      this.zones.length === 0 &&
      nodes.some(({ uuid: node }) => uuidsIn(drafted).includes(node) || !had.includes(node))
    )
      this.zones = [zone];
    if (this.hasZone(this.zoneIds + 1)) this.zoneIds += 1;
    const registered = nodes
      .filter((node) => !this.nodes.some((one) => one.uuid === node.uuid))
      .filter((node) => uuidsIn(drafted).includes(node.uuid) || !had.includes(node.uuid))
      .map((node) => (isStaged && stagedModel.login !== null ? { ...node, login: stagedModel.login } : node))
      .map((node) =>
        this.hasZone(node.zone) ? node : { ...node, zone: Math.min(...this.zones.map(({ id }) => id)) },
      );
    this.nodes = this.nodes
      .filter((node) => !isLeft(node.uuid) || stagedElsewhere.includes(node.uuid))
      .map((node) => {
        if (stagedElsewhere.includes(node.uuid)) return node;
        if (names.includes(node.uuid)) return withLogin(node, edit, node.uuid);
        return uuidsIn(drafted).includes(node.uuid) ? withLogin(node, edit, model) : node;
      })
      .concat(registered);
    this.routers = this.routers.filter((node) => this.nodes.some((one) => one.uuid === node));
    this.sets = [...(others[1] ?? []), ...(drafted === null ? [] : [drafted])];
    if (isPublished) this.#addConfigVersion(next, emptied, promoted === null ? null : uuid);
    return accept();
  }

  /** Models `member.add`. The checks are in the order in which rejections take precedence. */
  #addMember(command: CommandOf<"member.add">): Expected {
    const comes = hostOf(command.member);
    if (this.removed.includes(comes.peer)) return reject("member_removed");
    if (!comes.isCurrent) return reject("config_error");
    const [permit] = this.permits.filter(({ id }) => id === command.token);
    const permitted = permit?.user === null ? this.now < permit.until : permit?.user === comes.peer;
    if (command.token !== undefined && !permitted) return reject("access_denied");
    const [known] = this.hosts.filter(({ peer }) => peer === comes.peer);
    const wants = command.want_uid === known?.uid ? undefined : command.want_uid;
    const [lost] = this.hosts.filter(({ uid }) => uid === wants);
    if (wants !== undefined && (known !== undefined || lost?.failed !== true)) return reject("config_error");
    const isNew = known === undefined && lost === undefined;
    if (isNew && this.lets === "replace" && this.hosts.some(({ failed }) => failed))
      return reject("repair_required");
    const before = lost ?? known;
    const fit = this.#validateHost(command.member, comes, before, command.override_rack_id === true);
    if ("refused" in fit) return fit;
    if (lost !== undefined && command.member.memory_bytes !== undefined) {
      if (comes.memory !== null && comes.memory < atLeast(lost.memory ?? 0))
        return reject("insufficient_node_memory");
    }
    if (lost !== undefined && comes.flash < atLeast(lost.flash)) return reject("insufficient_node_flash");
    if (isNew) this.uids += 1;
    const uid = before?.uid ?? this.uids;
    const settled = lost !== undefined || (known?.settled ?? false);
    const declared = { ...HOST_DEFAULTS, ...before, engines: this.#declaredIn(before), out: null };
    const trail = this.#trail();
    this.#putHost(before, { ...declared, ...comes, ...fit, uid, status: "joining", settled, trail });
    this.permits = this.permits.map((one) => (one === permit ? { ...one, user: comes.peer } : one));
    return accept({ uid });
  }

  /** Models one host recovering the cluster from a registry copy. See shared/registry/build-recovered-state.ts. */
  recover({ uid, ...member }: JoiningMember & { readonly uid: number | null }): Expected {
    const comes = hostOf(member);
    if (this.removed.includes(comes.peer)) return reject("member_removed");
    const one = (of: (host: Host) => boolean): Host | undefined => this.hosts.find(of);
    const itself = one(({ peer }) => peer === comes.peer);
    const guess = one(({ uuid }) => uuid === comes.uuid) ?? one(({ name }) => name === comes.name);
    const node = itself ?? one((host) => host.uid === (uid ?? guess?.uid ?? 1));
    if (node === undefined || (uid !== null && node.uid !== uid)) return reject("config_error");
    const fit = this.#validateHost(member, comes, node, false);
    if ("refused" in fit) return fit.refused === "member_name_exists" ? reject("config_error") : fit;
    const declared = { ...node, engines: this.#declaredIn(node), out: null, trail: [] };
    this.#putHost(node, { ...declared, ...comes, ...fit, uid: node.uid, status: "active", settled: true });
    const others = this.hosts.filter(({ peer }) => peer !== comes.peer);
    this.removed.push(...others.filter(({ settled }) => !settled).map(({ peer }) => peer));
    for (const { peer, failed } of others) if (!failed) this.#failedSince.set(peer, this.now);
    this.hosts = [
      ...this.hosts.filter(({ peer }) => peer === comes.peer),
      ...others.filter(({ settled }) => settled).map((host) => ({ ...host, failed: true })),
    ];
    this.permits = this.permits.filter(({ user }) => user !== null);
    this.uids += RECOVERY_ID_GAP;
    this.zoneIds += RECOVERY_ID_GAP;
    this.accountIds += RECOVERY_ID_GAP;

    this.versionIds += RECOVERY_ID_GAP;
    this.setIds += RECOVERY_ID_GAP;
    this.teamIds += RECOVERY_ID_GAP;
    this.jobIds += RECOVERY_ID_GAP;

    this.guests = this.guests.map((one) =>
      one.host === null ? one : { ...one, host: null, former: one.host, next: one.host, term: this.index },
    );
    this.chairs = this.chairs.map((record) => ({
      ...record,
      term: this.index,
      sits: null,
      sat: record.sits ?? record.sat,
      comes: null,
      empty: false,
      position: null,
      synced: null,
      around: null,
      over: null,
    }));
    return accept();
  }

  /**
   * Validates a joining host and derives its rack and IPv6 setting. `before` is its old record or the one it replaces.
   */
  #validateHost(
    declared: JoiningMember,
    comes: ReportedHost,
    before: Host | undefined,
    override: boolean,
  ): { readonly rack: string | null; readonly ipv6: boolean } | { readonly refused: string } {
    const unrelated = this.hosts.filter((host) => host.peer !== comes.peer && host !== before);
    if (unrelated.some(({ name, uuid }) => name === comes.name || uuid === comes.uuid))
      return { refused: "member_name_exists" };
    const elders = this.hosts
      .filter(({ peer }) => peer !== comes.peer)
      .toSorted((one, other) => one.uid - other.uid);
    const directory = elders.find((elder) => elder.directory !== null)?.directory ?? comes.directory;
    if (comes.directory !== null && comes.directory !== directory)
      return { refused: "socket_directory_mismatch" };
    const ipv6 = elders[0]?.ipv6 ?? declared.use_internal_ipv6 ?? false;
    if (declared.use_internal_ipv6 !== undefined && declared.use_internal_ipv6 !== ipv6)
      return { refused: "node_config_mismatch" };
    const was = before?.rack ?? null;
    if (was !== null && comes.rack !== null && !override && !equalsIgnoreCase(was, comes.rack))
      return { refused: "config_error" };
    const rack = comes.rack === null ? was : this.#canonicalRack(comes.rack);
    return this.racks && rack === null ? { refused: "rack_id_required" } : { rack, ipv6 };
  }

  /** Models instance commands. All generated instances are diskless. */
  #applyInstanceCommand(command: InstanceCommand): Expected {
    const [known] = this.guests.filter(({ uuid }) => uuid === command.uuid);
    const others = this.guests.filter((one) => one !== known);
    const becomes = (changes: Partial<InstanceModel>): Expected => {
      // Any command that stops the running instance also cancels its live migration.
      const goesOn = ["instance.start", "instance.rename"].includes(command.type);
      if (known !== undefined)
        this.guests = [...others, { ...known, ...(goesOn ? {} : { flight: null }), ...changes }];
      return accept();
    };
    const goesTo = (host: string) => ({ host, next: null, free: false, term: this.index });
    if (known === undefined)
      return reject(
        "migration" in command ||
          "epoch" in command ||
          ("term" in command && command.term !== undefined && command.type !== "instance.release")
          ? "change_refused"
          : "instance_not_found",
      );
    const isUp = known.wanted === "up";
    const isNow = !("term" in command) || (command.term ?? known.term) === known.term;
    switch (command.type) {
      case "instance.change":
      case "instance.made":
        return accept();
      case "instance.rename":
        if (isUp) return reject("instance_marked");
        if (others.some(({ name }) => equalsIgnoreCase(name, command.name))) return reject("instance_exists");
        return becomes({ name: command.name });
      case "instance.start":
        if (known.leaves) return reject("instance_not_found");
        return known.wanted === "offline" ? reject("instance_marked") : becomes({ wanted: "up" });
      case "instance.stop":
        if (command.offline === true && isUp) return reject("instance_marked");
        return becomes({ wanted: command.offline === true ? "offline" : "down" });
      case "instance.restart":
        return isUp ? becomes({}) : reject("instance_marked");
      case "instance.reinstall":
        return isUp ? reject("instance_marked") : accept();
      case "instance.delete": {
        const holder = known.host ?? (known.free ? null : known.former);
        if (command.force !== true && this.hosts.some(({ peer }) => peer === holder)) {
          if (known.leaves) return accept();
          const stays = known.host === null ? goesTo(holder ?? "") : {};
          return becomes({ ...stays, wanted: "down", leaves: true });
        }
        this.guests = others;
        return accept();
      }
      case "instance.deleted":
        if (!isNow || !known.leaves) return reject("change_refused");
        this.guests = others;
        return accept();
      case "instance.release": {
        const { next } = command;
        if (!isNow || known.leaves) return reject("change_refused");
        const closed = this.#placementError(next);
        if (closed !== null) return closed;
        if (known.host === null) return becomes(known.free && next !== null ? goesTo(next) : { next });
        if (known.host === next) return accept();
        return becomes({ host: null, former: known.host, next, term: this.index });
      }
      case "instance.released": {
        const former = known.host ?? known.former;
        if (!isNow || known.free || former === null) return reject("change_refused");
        if (known.next === null) return becomes({ host: null, former, free: true, term: this.index });
        return becomes({
          ...goesTo(this.#placementError(known.next) === null ? known.next : former),
          former,
        });
      }
      case "instance.place":
        if (!isNow || known.host !== null || known.leaves) return reject("change_refused");
        return this.#placementError(command.host) ?? becomes(goesTo(command.host));
      case "instance.arrived":
        return isNow && known.host !== null ? accept() : reject("change_refused");
      case "instance.migrate":
        if (!known.isMachine || !isUp || known.flight !== null || [null, command.to].includes(known.host))
          return reject("change_refused");
        return this.#placementError(command.to) ?? becomes({ flight: { to: command.to, since: this.index } });
      case "instance.migrated": {
        const to = known.flight?.since === command.migration ? known.flight.to : "";
        return this.hosts.some(({ peer }) => peer === to)
          ? becomes({ ...goesTo(to), former: known.host })
          : reject("change_refused");
      }
      case "instance.behind":
        return (known.host ?? known.former) === command.host && command.epoch === 0
          ? accept()
          : reject("change_refused");
      case "instance.mirror":
      case "instance.caught_up":
      case "instance.trust":
        return reject("change_refused");
      case "instance.stays":
        return known.flight?.since === command.migration ? becomes({}) : reject("change_refused");
    }
  }

  #placementError(peer: string | null): Expected | null {
    const host = this.hosts.find((one) => one.peer === peer);
    if (peer === null) return null;
    if (host === undefined) return reject("member_not_found");
    return host.status === "active" && host.out === null ? null : reject("no_host_fits");
  }

  #tags({ type, of, id, tags }: CommandOf<"tags.add" | "tags.remove">): Expected {
    if (!this.created) return reject("not_in_cluster");
    const group = this.groups.find(({ uuid }) => uuid === id);
    const host = this.hosts.find(({ peer }) => peer === id);
    if (of === "group" && group === undefined) return reject("group_not_found");
    if (of === "member" && host === undefined) return reject("member_not_found");
    const guest = this.guests.find(({ uuid }) => uuid === id);
    if (of === "instance" && guest === undefined) return reject("instance_not_found");
    const net = this.nets.find(({ uuid }) => uuid === id);
    if (of === "network" && net === undefined) return reject("network_not_found");
    const held = { cluster: this, group, member: host, instance: guest, network: net }[of]?.tags ?? [];
    const bad = tags.some((tag) => tag.length > 128 || /[^a-z]/.test(tag));
    if (type === "tags.add" && bad) return reject("tag_refused");
    if (type === "tags.remove" && tags.some((tag) => !held.includes(tag))) return reject("tags_not_found");
    const left = held.filter((tag) => !tags.includes(tag));
    const all = sortedUnique(type === "tags.add" ? [...left, ...tags] : left);
    if (of === "cluster") this.tags = all;
    this.guests = this.guests.map((one) =>
      of === "instance" && one === guest ? { ...one, tags: all } : one,
    );
    this.groups = this.groups.map((one) => (of === "group" && one === group ? { ...one, tags: all } : one));
    this.hosts = this.hosts.map((one) => (of === "member" && one === host ? { ...one, tags: all } : one));
    this.nets = this.nets.map((one) => (of === "network" && one === net ? { ...one, tags: all } : one));
    return accept();
  }

  /** Models network commands. Generated subnets are either `10.0.N.0/24` or too large. */
  #nets(command: Extract<Command, { readonly type: `network.${string}` }>): Expected {
    const { uuid } = command;
    const known = this.nets.find((net) => net.uuid === uuid);
    const others = this.nets.filter((net) => net !== known);
    if (command.type === "network.create" && known !== undefined) return reject("network_exists");
    if (command.type !== "network.create" && known === undefined) return reject("network_not_found");
    if (command.type === "network.delete") {
      if (known !== undefined && known.groups.length > 0) return reject("network_in_use");
      this.nets = others;
      return accept();
    }
    if (command.type === "network.connect" || command.type === "network.disconnect") {
      const { group } = command;
      if (!this.groups.some((one) => one.uuid === group)) return reject("group_not_found");
      const rest = known?.groups.filter((one) => one !== group) ?? [];
      const groups = command.type === "network.connect" ? [...rest, group].sort() : rest;
      if (known !== undefined) this.nets = [...others, { ...known, groups }];
      return accept();
    }
    const before = known ?? { uuid, name: "", subnet: "", gateway: null, kept: [], groups: [], tags: [] };
    const subnet = command.type === "network.create" ? command.subnet : before.subnet;
    const { name = before.name, gateway = before.gateway, reserve = [] } = command;
    const release = command.type === "network.update" ? (command.release ?? []) : [];
    if (others.some((net) => net.name === name)) return reject("network_exists");
    const inside = (address: string): boolean => address.startsWith(subnet.slice(0, -"0/24".length));
    const named = [...(gateway === null ? [] : [gateway]), ...reserve, ...release];
    if (!subnet.endsWith(".0/24") || !named.every(inside)) return reject("network_refused");
    const ends = (addresses: readonly string[]): number[] =>
      addresses.map((address) => Number(address.split(".")[3]));
    const kept = [...new Set([...before.kept, ...ends(reserve)])]
      .filter((end) => !ends(release).includes(end))
      .sort((a, b) => a - b);
    this.nets = [...others, { ...before, subnet, name, gateway, kept }];
    return accept();
  }

  #role(command: CommandOf<"member.assign_role">): Expected {
    const host = this.hosts.find(({ peer }) => peer === command.peer);
    if (host === undefined) return reject("member_not_found");
    if (command.leads) return reject("member_leads");
    const was = host.out ?? (command.candidate ? "candidate" : "regular");
    if (was === command.role) return accept({ changed: "", promoted: "" });
    if (was === "offline" && !command.answers) return reject("peer_unreachable");
    const able = this.hosts
      .filter((one) => one !== host && one.status === "active" && one.out === null)
      .sort((a, b) => a.uid - b.uid);
    const never = able.filter(({ candidacy }) => candidacy === "never");
    const pool = this.pool ?? 10;
    const lacks = was === "candidate" ? Math.min(pool, able.length) - (able.length - never.length) : 0;
    if (lacks > 0 && !command.promote) return reject("too_few_candidates");
    const steps = never.slice(0, Math.max(0, lacks));
    const out = command.role === "drained" || command.role === "offline" ? command.role : null;
    const demoted = command.role === "regular" && was === "candidate";
    const candidacy = command.role === "candidate" ? "always" : demoted ? "never" : null;
    this.hosts = this.hosts.map((one) =>
      one === host ? { ...one, out, candidacy } : steps.includes(one) ? { ...one, candidacy: null } : one,
    );
    const isOne =
      command.role === "candidate" ||
      (command.role === "regular" && !demoted && able.length - never.length < pool);
    const changed = [
      (was === "candidate") === isOne ? "" : `master_candidate=${isOne ? "True" : "False"}`,
      was === "drained" ? "drained=False" : out === "drained" ? "drained=True" : "",
      was === "offline" ? "offline=False" : out === "offline" ? "offline=True" : "",
    ];
    return accept({
      changed: changed.filter((flag) => flag !== "").join(","),
      promoted: steps.map(({ name }) => name).join(","),
    });
  }

  /** Adds a host record, replacing `before` if given. */
  #putHost(before: Host | undefined, host: Host): void {
    this.hosts = [...this.hosts.filter((other) => other !== before), host];
    if (before === undefined || before.peer === host.peer) return;
    this.removed.push(before.peer);
    const own = this.nodes.some(({ uuid }) => uuid === host.uuid && uuid !== before.uuid);
    const called = (uuid: string): string => (uuid === before.uuid && !own ? host.uuid : uuid);
    this.routers = this.routers.map(called);
    this.sets = this.sets.map((set) => ({
      ...set,
      master: called(set.master),
      parts: set.parts.map((part) => ({ ...part, uuid: called(part.uuid) })),
    }));
    this.nodes = this.nodes.map((node) => {
      if (node.uuid === before.uuid && !own) return { ...node, uuid: host.uuid, called: agentOf(host.name) };
      const stays = this.#declaredIn(before).includes(node.uuid);
      return stays && node.called === `${before.name}:${node.uuid}`
        ? { ...node, called: `${host.name}:${node.uuid}` }
        : node;
    });
  }

  /** Returns the database UUIDs that a replacement host inherits from the replaced one. */
  #declaredIn(place: Host | undefined): readonly string[] {
    return place?.engines ?? [];
  }

  #loginIn({ sealed_user: encryptedUser, user }: CommandOf<"node.register" | "node.update">): string | null {
    const login = encryptedUser ?? user;
    return login === undefined ? null : plaintextLogin(login);
  }

  #canonicalRack(rack: string): string {
    return this.hosts.find((host) => host.rack !== null && equalsIgnoreCase(host.rack, rack))?.rack ?? rack;
  }

  #trailOf(name: string): GrantChain {
    return this.accounts.find((one) => one.name === name)?.trail ?? [];
  }

  /** Returns the grant chain for a user or host admitted by the current command. */
  #trail(): GrantChain {
    return [[this.by, this.now] as const, ...this.#trailOf(this.by)].slice(0, 32);
  }

  /** Revokes the login tokens and all tokens derived from them. */
  #revokeLoginTokens(ids: readonly string[]): void {
    if (ids.length === 0) return;
    const next = this.tickets.filter(({ from }) => from !== null && ids.includes(from));
    this.tickets = this.tickets.filter(({ id }) => !ids.includes(id));
    this.#revokeLoginTokens(next.map(({ id }) => id));
  }

  /** Returns the model's state in the format of `factsOf`, for comparison. */
  facts(): object {
    return facts(this);
  }

  hasZone(id: number): boolean {
    return this.zones.some((zone) => zone.id === id);
  }
}

/** Extracts the parts of the registry state that the oracle models, as sorted lines. */
export function factsOf(state: RegistryState): object {
  const { cluster } = state;
  return facts({
    pool: cluster?.settings.candidatePoolSize ?? null,
    lets: cluster?.settings.repairPolicy ?? "replace",
    racks: cluster?.rackAware ?? false,
    placement: cluster?.policy.default_shards_placement ?? "sparse",
    license: cluster?.license ?? "",
    suffixes: cluster?.dnsSuffixes.map(({ name }) => name) ?? [],
    authority: cluster?.trustedCa ?? "",
    shortest: cluster?.passwordMinLength ?? 1,
    replaces: cluster?.settings.automaticFailover ?? true,
    tags: cluster?.tags ?? [],
    groups: [...state.groups.values()],
    sets: [...state.replicaSets.values()].map(groupOf),
    routers: [...state.routers.keys()],
    buckets: state.shardings.get("default")?.bucketCount ?? null,
    filled: appliedConfiguration(state)?.buckets ?? null,
    emptied: state.shardings.get("default")?.replaces ?? null,
    applied: [...state.configVersions.values()]
      .toSorted((a, b) => b.version - a.version)
      .map((one) => ({
        version: one.version,
        frozen: {
          zones: [...one.zones],
          rows: Object.keys(one.weights),
          distances: distancesOf(one.weights),
          nodes: one.nodes.map(nodeOf),
          sets: one.replicaSets.map(groupOf),
          routers: one.routers.map(({ uuid }) => uuid),
          buckets: one.shardings[0]?.bucketCount ?? null,
        },
      })),
    chairs: [...state.masters.values()].map((one) => ({
      set: one.replicaset,
      term: one.term,
      sits: one.node,
      sat: one.former,
      where: one.host,
      comes: one.next,
      empty: one.released,
      position: one.position,
      version: one.version,
      used: one.begun === true,
      away: one.leaseMs ?? null,
      synced: one.synced ?? null,
      around: one.among ?? null,
      over: one.endedIn ?? null,
      pen: one.writer === undefined ? null : `${one.writer.node} ${one.writer.term}`,
      brought:
        one.restore === undefined
          ? null
          : {
              at: one.restore.index,
              by: one.restore.node,
              job: one.restore.job,
              open: one.restore.awaited === true,
            },
    })),
    teams: [...state.serviceClusters.values()].map((one) => ({
      id: one.id,
      name: one.name,
      binary: one.binary,
      hosts: one.hosts,
      off: one.disabled && one.disabledReason,
      extras: JSON.stringify([one.replicationStatus, one.frozen, one.activeBackendId]),
    })),
    guests: [...state.instances.values()].map((one) => ({
      ...one,
      memory: one.memory.max,
      isMachine: one.kind === "vm",
      flight: one.migration === undefined ? null : { to: one.migration.to, since: one.migration.index },
      free: one.released,
      leaves: one.deleting === true,
    })),
    nets: [...state.networks.values()].map((one) => ({
      ...one,
      kept: one.reserved.map((address) => Number(address.split(".")[3])),
      groups: one.links.map(({ group }) => group),
    })),
    rules: [...state.jobFilters.values()],
    jobs: [...state.jobs.values()]
      .toSorted((a, b) => a.id - b.id)
      .map(({ id, ops }) => ({ id, error: ops[0]?.error?.kind ?? null })),
    accounts: [...state.users.values()].map(({ uid, name, role, createdAt, verifier, from = [] }) => ({
      uid,
      name,
      admin: role === "admin",
      looks: role === "viewer",
      born: createdAt,
      shut: verifier.stored_key === "",
      trail: from.map(({ by, at }) => [by, at] as const),
    })),
    permits: [...state.tokens.values()].map(({ id, expiresAt, createdBy, createdAt, usedBy }) => ({
      id,
      until: expiresAt,
      maker: createdBy,
      made: createdAt,
      user: usedBy,
    })),
    tickets: [...state.loginTokens.values()].map(({ id, user, expiresAt, parent = null }) => ({
      id,
      of: user,
      until: expiresAt,
      from: parent,
    })),
    hosts: [...state.members.values()].map((member) => ({
      ...hostOf(member),
      uid: member.uid,
      status: member.status,
      settled: member.status === "active" || member.tookOverAt !== undefined,
      group: member.group ?? null,
      engines: member.engines?.map(({ uuid }) => uuid) ?? [],
      out: member.outOfService ?? null,
      candidacy: member.candidacy ?? null,
      tags: member.tags ?? [],
      spindles: member.hostParameters?.spindle_count ?? null,
      trail: member.from?.map(({ by, at }) => [by, at] as const) ?? [],
      failed: member.failedAt !== null,
    })),
    removed: [...state.tombstones.keys()],
    zones: [...state.zones.values()],
    rows: Object.keys(state.weights),
    distances: distancesOf(state.weights),
    nodes: [...state.nodes.values()].map(nodeOf),
    loginKey: [...state.loginKeys.keys()].join(" ") || null,
    issuer: state.cluster?.authority?.key ?? null,
  });
}

function distancesOf(weights: RegistryState["weights"]): RegistryOracle["distances"] {
  return Object.entries(weights).flatMap(([from, row]) =>
    Object.entries(row).map(([to, distance]) => ({ from, to, distance })),
  );
}

function nodeOf(node: RegisteredNode): RegistryOracle["nodes"][number] {
  const { uuid, zoneId: zone, uri, hostname, name, user } = node;
  return {
    uuid,
    zone,
    uri,
    called: `${hostname}:${name}`,
    login: user === undefined ? null : plaintextLogin(user),
  };
}

/** Returns a login's plaintext. The generated commands only fake encryption. */
export function plaintextLogin(login: string | EncryptedLogin): string {
  return typeof login === "string" ? login : (login.sealed.split(".")[2] ?? "");
}

function groupOf({ uuid, master, nodes, promise, name, uid }: ReplicaSet): ReplicaGroup {
  return { uuid, master, parts: nodes, safe: promise === "safe", name: name ?? null, number: uid ?? null };
}

type Facts = Omit<
  RegistryOracle,
  | "expect"
  | "recover"
  | "facts"
  | "hasZone"
  | "passes"
  | "created"
  | "now"
  | "index"
  | "by"
  | "uids"
  | "zoneIds"
  | "accountIds"
  | "issuerChain"
  | "successor"
  | "switchedAt"
  | "versionIds"
  | "setIds"
  | "teamIds"
  | "jobIds"
>;

function facts(of: Facts): object {
  return {
    cluster: [
      of.pool,
      of.lets,
      of.racks,
      of.placement,
      of.license,
      of.suffixes,
      of.authority,
      of.shortest,
      of.replaces,
      of.tags,
      of.loginKey,
    ].join(),
    groups: of.groups.map(({ uuid, name, tags }) => [uuid, name, ...tags].join()).sort(),
    accounts: of.accounts
      .map(({ uid, name, admin, looks, born, shut, trail }) =>
        [uid, name, admin, looks, born, shut, trail].join(),
      )
      .sort(),
    permits: of.permits.map(({ id, until, user }) => [id, until, user].join()).sort(),
    tickets: of.tickets.map(({ id, of: user, until, from }) => [id, user, until, from].join()).sort(),
    hosts: of.hosts
      .map((host) => {
        const { peer, uuid, name, uid, status, failed, settled, rack, ipv6, directory, memory, flash } = host;
        const own = [peer, uuid, name, uid, status, failed, settled].join();
        return [
          own,
          rack,
          ipv6,
          directory,
          memory,
          flash,
          host.listeners,
          host.isCurrent,
          host.group,
          host.engines,
          host.out,
          host.candidacy,
          host.tags,
          host.spindles,
          host.trail,
        ].join();
      })
      .sort(),
    removed: of.removed.toSorted(),
    guests: of.guests
      .map(({ uuid, name, wanted: desired, memory, tags, host, next, former, free, term, leaves, flight }) =>
        [
          uuid,
          name,
          desired,
          memory,
          ...tags,
          host,
          next,
          former,
          free,
          term,
          leaves,
          flight?.to,
          flight?.since,
        ].join(),
      )
      .sort(),
    nets: of.nets
      .map(({ uuid, name, subnet, gateway, kept, groups, tags }) =>
        [uuid, name, subnet, gateway, kept.join(), ...groups, ...tags].join(),
      )
      .sort(),
    rules: of.rules.map(({ uuid, action }) => `${uuid} ${action}`).sort(),
    jobs: of.jobs.map(({ id, error }) => `${id} ${error}`),
    chairs: of.chairs
      .map(({ set, term, sits, sat, where, comes, empty, position, version, synced, around, over, pen }) =>
        [
          set,
          term,
          sits,
          sat,
          where,
          comes,
          empty,
          position,
          version,
          synced?.join("+") ?? "?",
          around?.join("+") ?? "?",
          over,
          pen,
        ].join(),
      )
      .sort(),
    teams: of.teams
      .map(({ id, name, binary, hosts, off, extras }) =>
        [id, name, binary, ...hosts, `${off}`, extras].join(),
      )
      .sort(),
    ...configuration(of),
    versions: of.applied.map(({ version }) => version),
    filled: of.filled,
    emptied: of.emptied,
    // Compare only the newest configuration version. Older ones were compared when they were created.
    applied: of.applied.slice(0, 1).map(({ frozen }) => configuration(frozen)),
  };
}

function configuration(of: ConfigSnapshot): object {
  return {
    zones: of.zones.map(({ id, name }) => `${id} ${name}`).sort(),
    weights: [
      ...of.rows,
      ...of.distances.map(({ from, to, distance }) => `${from} ${to} ${distance}`),
    ].sort(),
    nodes: of.nodes
      .map(({ uuid, zone, uri, called, login }) => [uuid, zone, uri, called, login].join())
      .sort(),
    sets: of.sets
      .map(({ uuid, master, parts, safe, name }) =>
        [uuid, master, safe, name, ...parts.map((part) => `${part.uuid} ${part.off}`)].join(),
      )
      .sort(),
    routers: of.routers.toSorted(),
    buckets: of.buckets,
  };
}

function hostOf(declared: JoiningMember): ReportedHost {
  return {
    peer: declared.peer,
    uuid: declared.uuid,
    name: declared.name,
    failed: false,
    rack: declared.rack_id ?? null,
    ipv6: declared.use_internal_ipv6 ?? false,
    directory: declared.socket_directory ?? null,
    memory: declared.memory_bytes ?? null,
    flash: declared.flash_bytes ?? 0,
    listeners: declared.max_listeners ?? null,
    isCurrent: declared.software_version === SOFTWARE_VERSION,
  };
}

/** Returns the `host:name` of a host's agent node, such as `tnt2.public.i:tnt2`. */
const agentOf = (host: string): string => `${host}:${host.split(".")[0]}`;

/** Returns whether the grant chain leads to the user `name` with no grant older than `since`. */
function tracesBackTo(trail: GrantChain, name: string, since: number): boolean {
  for (const [by, at] of trail) {
    if (at < since) return false;
    if (by === name) return true;
  }
  return false;
}

const isSet = (peer: string | null): boolean => peer !== null;

const sortedUnique = (tags: readonly string[] = []): readonly string[] => [...new Set(tags)].sort();

const equalsIgnoreCase = (one: string, other: string): boolean => one.toUpperCase() === other.toUpperCase();

/** Returns the minimum memory or flash of a replacement host, which may have 1/32 less than the original. */
const atLeast = (bytes: number): number => Math.floor((bytes * 31) / 32);

type ScalingGroupType =
  | `${"elasticcluster" | "elasticnode" | "scalinggroup" | "profile" | "policy" | "receiver"}.${string}`
  | `instance.${"fence" | "unfence" | "abandon"}`;

function isForScalingGroup(
  command: Command,
): command is Extract<Command, { readonly type: ScalingGroupType }> {
  if (/^instance\.(?:fence|unfence|abandon)$/.test(command.type)) return true;
  return /^(?:elastic(?:cluster|node)|scalinggroup|profile|policy|receiver)\./.test(command.type);
}
