import { bytesIn } from "#shared/databases/backups.ts";
import { keepsQuorum, majorityOf } from "#shared/databases/quorum.ts";
import { placesOf } from "#shared/databases/seats.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { shellWord, someOf, typedName } from "#shared/lib/wording.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { optionsThatVoidSafe } from "#shared/model/safe-options.ts";
import type { Trouble } from "#shared/model/troubles.ts";
import { appliedConfiguration } from "#shared/registry/queries/configuration.ts";
import { membersByUid, nameOf } from "#shared/registry/queries/members.ts";
import type { RegisteredNode } from "#shared/registry/records/node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";

import { START_AGENT } from "./cluster.ts";
import { isThere, troublesAt, type Found, type Known } from "./found.ts";
import { allowFailover, backUp, giveMemory, renewCopy, switchWriter } from "./remedies.ts";

const MIB = 2 ** 20;

/** A replica set member and the issues that its host reports for it. */
interface Copy {
  readonly node: RegisteredNode;
  readonly engine: EngineKind;
  readonly peer: MemberId;
  readonly host: string;
  readonly isThere: boolean;
  readonly troubles: readonly Trouble[];
}

/** A replica set and its members. `cliName` is how suggested commands refer to it. */
interface Whole {
  readonly set: ReplicaSet;
  readonly name: string;
  readonly typed: string;
  readonly copies: readonly Copy[];
}

/** Returns the issues of all applied replica sets. */
export function databaseIssues(known: Known): Found[] {
  const { registry, membership } = known;
  const applied = appliedConfiguration(registry);
  if (applied === null) return [];
  const places = placesOf(registry);
  const nodes = new Map(applied.nodes.map((node) => [node.uuid, node]));
  const told = new Map([...registry.members.keys()].map((peer) => [peer, troublesAt(known, peer)]));
  const wholes = applied.replicaSets.flatMap((set): Whole[] => {
    const copies = set.nodes.flatMap(({ uuid, off }): Copy[] => {
      const [node, place] = [nodes.get(uuid), places.get(uuid)];
      if (off || node === undefined || place === undefined) return [];
      const { peer, engine } = place;
      const troubles = (told.get(peer) ?? []).filter(({ of }) => of === uuid);
      const host = nameOf(registry, peer);
      return [{ node, engine, peer, host, isThere: isThere(membership.view(peer)), troubles }];
    });
    const name = set.name ?? set.uuid;
    // Skip a set that exists only in the registry and runs on no host.
    return copies.length === 0 ? [] : [{ set, name, typed: typedName(name, set.uuid), copies }];
  });
  return [
    ...wholes.flatMap((whole) => {
      const noWriter = withoutWriter(known, whole);
      return [
        ...noWriter,
        ...copyIssues(whole, noWriter.length === 0),
        ...ignoredOptions(whole),
        ...unconfirmed(whole),
        ...notBackedUp(whole),
      ];
    }),
    ...closedPorts(known, wholes),
  ];
}

function withoutWriter(
  { registry, membership, consensus, now }: Known,
  { set, name, typed, copies }: Whole,
): Found[] {
  // Without quorum the primary record may be stale, and the primary may be running on a failsafe lease.
  if (!consensus.quorum) return [];
  const master = registry.masters.get(set.uuid);
  const writer = copies.find(({ node }) => node.uuid === master?.node);
  const isLost = (copy: Copy): boolean => ["dead", "left"].includes(membership.view(copy.peer).liveness);
  const isDown = (copy: Copy): boolean => copy.troubles.some(({ kind }) => kind === "database_down");
  // A gracefully stopped agent leaves its primary an extended lease.
  const silentMs = (copy: Copy): number => membership.view(copy.peer).lastSeenMsAgo ?? 0;
  const isAway = writer !== undefined && silentMs(writer) < (master?.leaseMs ?? 0);
  if (writer !== undefined && !isDown(writer) && (isAway || !isLost(writer))) return [];
  const complaints = copies.flatMap((copy) =>
    copy.troubles.flatMap((one) =>
      one.kind.startsWith("database_backup") ? [] : [{ ...one, host: copy.host }],
    ),
  );
  const lost = copies.filter(isLost);
  // No host reports a problem, so the set is being created or switched over.
  if (complaints.length === 0 && lost.length === 0) return [];
  const last = copies.find(({ node }) => node.uuid === (master?.node ?? master?.former));
  const awaited = last !== undefined && isLost(last) ? last : lost[0];
  const said =
    complaints.find(({ why }) => why.includes("waits")) ?? complaints.find(({ why }) => why !== "");
  const issue = {
    kind: "database_no_writer",
    subject: name,
    hosts: copies.map(({ host }) => host),
    since:
      last === undefined
        ? null
        : isLost(last)
          ? now - silentMs(last)
          : (last.troubles.find(({ kind }) => kind === "database_down")?.since ?? null),
    summary: `nobody takes the writes of ${name}`,
  } as const;
  const meaning = `Its applications cannot write.${said === undefined ? "" : ` On ${said.host}: ${said.why}.`}`;
  if (
    registry.cluster?.settings.automaticFailover === false &&
    copies.some((one) => one.isThere && !isDown(one))
  )
    return [
      {
        ...issue,
        meaning: "Its applications cannot write, and automatic failover is off.",
        remedy: "Let a replica take over:",
        ...allowFailover(),
      },
    ];
  if (awaited === undefined)
    return [
      { ...issue, meaning, remedy: "See what each copy says:", command: `muster databases show ${typed}` },
    ];
  const remedy = `A replica that has all data takes over within seconds. If none does, bring ${awaited.host} back:`;
  return [{ ...issue, meaning, remedy, command: START_AGENT, on: awaited.host }];
}

function copyIssues({ set, name, typed, copies }: Whole, hasWriter: boolean): Found[] {
  return copies.flatMap((copy) =>
    copy.troubles.flatMap(({ kind, why, since }): Found[] => {
      const { host, node, peer } = copy;
      const about = { subject: `${name} on ${host}`, hosts: [host], since };
      const because = why === "" ? "" : `: ${why}`;
      const logs = `muster logs ${typed} --on ${typedName(host, peer)}`;
      const renew = renewCopy(node, name);
      const fewer = `${name} has one copy less to fail over to.`;
      if (kind === "database_down")
        return [
          {
            ...about,
            kind,
            summary: `the copy of ${name} on ${host} does not answer${because}`,
            meaning: fewer,
            ...(hasWriter
              ? {
                  remedy: `${logs} tells why. If its files are broken, give it the master's data:`,
                  ...renew,
                }
              : { remedy: "See why; with broken files and no other copy, restore a backup:", command: logs }),
          },
        ];
      if (kind === "database_full") return [{ ...about, kind, ...full(name, set, copy, why) }];
      // Without a primary, the remaining replica issues are only symptoms.
      if (!hasWriter) return [];
      if (kind === "database_adrift")
        return [
          {
            ...about,
            kind,
            summary: `the copy of ${name} on ${host} follows nobody${because}`,
            meaning: `Its data grows old, and ${fewer}`,
            remedy:
              "If it reaches the master's port and is not just loading, make it anew; what it has is kept aside:",
            ...renew,
          },
        ];
      if (kind !== "database_faulty") return [];
      return [
        {
          ...about,
          kind,
          summary: `the copy of ${name} on ${host} is not as it should be${because}`,
          meaning: "It answers all the same.",
          remedy: "See how all copies are:",
          command: `muster databases show ${typed}`,
        },
      ];
    }),
  );
}

/** A Redis that is to be `safe`, but has no port that could confirm its writes. */
function unconfirmed({ set, name, typed, copies }: Whole): Found[] {
  if (set.promise !== "safe" || copies.length < 2 || keepsQuorum(copies[0]?.engine, set)) return [];
  return [
    {
      kind: "database_faulty",
      subject: name,
      hosts: copies.map(({ host }) => host),
      since: null,
      summary: `${name} is not safe, because it has no port`,
      meaning: "Redis acknowledges a write before it replicates it, so a failover can lose the write.",
      remedy: "Give the database a port, and point its applications there:",
      command: `muster databases change ${typed} --port PORT`,
    },
  ];
}

/** Stored options that the drivers override, because the database is `safe`. */
function ignoredOptions({ set, name, typed, copies }: Whole): Found[] {
  if (set.promise !== "safe") return [];
  const majority = majorityOf(set.nodes.filter(({ off }) => !off).length);
  const ignoredBy = ({ engine, node }: Copy): string[] => optionsThatVoidSafe(engine, node.cfg, majority);
  const options = [...new Set(copies.flatMap(ignoredBy))];
  if (options.length === 0) return [];
  return [
    {
      kind: "database_faulty",
      subject: name,
      hosts: copies.filter((copy) => ignoredBy(copy).length > 0).map(({ host }) => host),
      since: null,
      summary: `${name} is safe, and ignores its setting of ${options.join(", ")}`,
      meaning: "With that setting, acknowledged writes could be lost.",
      remedy: "Change the promise to fast, or remove the setting:",
      command: `muster databases change ${typed} ${options.map((option) => `--option ${option}=`).join(" ")}`,
    },
  ];
}

function full(name: string, { uuid }: ReplicaSet, { node, engine, host }: Copy, why: string) {
  const { option, usual } = ENGINES[engine].memory;
  const limit = bytesIn(node.cfg[option]) ?? usual ?? 0;
  const issue = {
    summary: `${name} refuses writes on ${host}: ${why}`,
    meaning: "Its applications can only read and delete.",
  };
  if (limit === 0 || !/memory/.test(why))
    return {
      ...issue,
      remedy: `Make room on ${host}, or let another copy take the writes:`,
      ...switchWriter({ name, uuid }),
    };
  const twice = giveMemory({ name, uuid }, Math.ceil((2 * limit) / MIB));
  return { ...issue, remedy: "Delete data, or give it twice the memory if its hosts have that:", ...twice };
}

/** Reports a failed or overdue backup. All hosts must agree on overdue, since each may see different backups. */
function notBackedUp({ set, name, copies }: Whole): Found[] {
  const heard = copies.filter((copy) => copy.isThere);
  const ofKind = (wanted: string) =>
    heard.flatMap(({ troubles }) => troubles.filter(({ kind }) => kind === wanted));
  const [failed] = ofKind("database_backup_failed");
  const late = ofKind("database_backup_late");
  const told =
    failed ?? (late.length === heard.length ? late.toSorted((a, b) => b.since - a.since)[0] : undefined);
  if (told === undefined) return [];
  const lacking =
    heard.length === copies.length
      ? `nobody backs up ${name}`
      : `no host that answers has a recent backup of ${name}`;
  return [
    {
      kind: "database_not_backed_up",
      subject: name,
      hosts: heard.map(({ host }) => host),
      since: told.since,
      summary: `${failed === undefined ? lacking : `the last backup of ${name} has failed`}${told.why === "" ? "" : `: ${told.why}`}`,
      meaning: "What is deleted by mistake is gone on all copies at once.",
      remedy: "Make a backup now:",
      ...backUp({ name, uuid: set.uuid }),
    },
  ];
}

function closedPorts({ registry, membership }: Known, wholes: readonly Whole[]): Found[] {
  const closed = membersByUid(registry).flatMap(({ peer, name: host }) => {
    const heard = membership.view(peer);
    return isThere(heard) ? (heard.report?.closedPorts ?? []).map((one) => ({ ...one, host })) : [];
  });
  return [...Map.groupBy(closed, ({ port }) => port)].flatMap(([port, all]): Found[] => {
    const name = wholes.find(({ set }) => set.port === port || set.readPort === port)?.name;
    const [first] = all;
    if (name === undefined || first === undefined) return [];
    const hosts = all.map(({ host }) => host);
    return [
      {
        kind: "database_port_closed",
        subject: `${name}:${port}`,
        hosts,
        since: null,
        summary: `the port ${port} of ${name} is closed on ${someOf(hosts)}: ${first.reason}`,
        meaning: "Applications that connect there do not reach it.",
        remedy: "Free the port; the agent takes it by itself. Who has it:",
        command: `ss -ltnp ${shellWord(`sport = :${port}`)}`,
        on: first.host,
      },
    ];
  });
}
