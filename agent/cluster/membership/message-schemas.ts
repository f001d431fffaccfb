import { Type, type Static, type TSchema } from "typebox";
import { Value } from "typebox/value";

import { defineRpc, badRequest } from "#agent/lib/rpc.ts";
import { AGENT_LISTENERS_MAX, AgentListener } from "#shared/model/agent-listeners.ts";
import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import {
  CLOSED_PORTS_MAX,
  HOST_ADDRESSES_MAX,
  MEMBERS_MAX,
  TAKEN_PORTS_MAX,
  ISSUES_PER_HOST_MAX,
} from "#shared/lib/limits.ts";
import {
  BucketNumbers,
  Fingerprint,
  Fingerprints,
  SwimMessage,
} from "#shared/cluster/membership/swim-messages.ts";
import { ClosedPort } from "#shared/model/unavailable-database-port.ts";
import { HostFacts } from "#shared/model/host-facts.ts";
import { HostInstances } from "#shared/model/instance-reports.ts";
import { ServiceReport, SERVICES_PER_HOST_MAX } from "#shared/model/service-reports.ts";
import { HostIssue } from "#shared/model/host-issues.ts";
import { SettingsReport } from "#shared/model/settings.ts";
import { ShutdownNotice } from "#shared/model/shutdown-notice.ts";
import { EngineRelease } from "#shared/model/engine-status.ts";
import { BackupStoreReport } from "#shared/model/backup-places.ts";
import { EngineInstallations } from "#shared/model/engine-installations.ts";

const Peer = Type.String({ minLength: 1, maxLength: 128 });
const Count = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });

/** Body of topic `swim`. The piggybacked fields are optional because probes dominate the traffic. */
const SwimFrame = Type.Object({
  message: SwimMessage,
  /** Hash of the sender's table of host report versions. Sent with pings. */
  facts: Type.Optional(Fingerprint),
  /**
   * Sent with acks: when the ping arrived and the ack left, in epoch milliseconds by the sender's clock. Used to
   * measure clock offsets (RFC 5905, section 8).
   */
  clock: Type.Optional(Type.Tuple([Type.Number(), Type.Number()])),
});
export type SwimFrame = Static<typeof SwimFrame>;
export const swimFrame = lazyValidator(SwimFrame);

/** Version of a host report: the agent's start count, then a counter within that run. */
export const Version = Type.Tuple([Count, Count]);
export type Version = Static<typeof Version>;

/** Body of topic `facts.compare`: the sender's bucket hashes, sent when peers' host report versions differ. */
const FactsCompare = Type.Object({ table: Fingerprints });
export const factsCompare = lazyValidator(FactsCompare);

/** Body of topic `facts.digest`: which report of each host the sender has. */
const FactsDigest = Type.Object({
  versions: Type.Record(Peer, Version, { maxProperties: MEMBERS_MAX }),
  /** Buckets of hosts that this digest lists completely: the sender has no report for any other host in them. */
  buckets: BucketNumbers,
});
export type FactsDigest = Static<typeof FactsDigest>;
export const factsDigest = lazyValidator(FactsDigest);

const Urls = Type.Array(Type.String({ maxLength: 512 }), { maxItems: HOST_ADDRESSES_MAX });

const FactsRecord = Type.Object({
  version: Version,
  report: Type.Object({
    peer: Peer,
    name: Type.String({ minLength: 1, maxLength: 253 }),
    facts: HostFacts,
    apiUrls: Urls,
    meshAddrs: Urls,
    services: Type.Optional(Type.Array(ServiceReport, { maxItems: SERVICES_PER_HOST_MAX })),
    instances: Type.Optional(HostInstances),
    sentinel: Type.Optional(Type.String({ maxLength: 512 })),
    engines: Type.Optional(Type.Array(Type.String({ maxLength: 64 }), { maxItems: 64 })),
    releases: Type.Optional(Type.Record(Type.String(), EngineRelease, { maxProperties: 8 })),
    installations: Type.Optional(EngineInstallations),
    listeners: Type.Optional(Type.Array(AgentListener, { maxItems: AGENT_LISTENERS_MAX })),
    takenPorts: Type.Optional(Type.Array(Type.Integer(), { maxItems: TAKEN_PORTS_MAX })),
    closedPorts: Type.Optional(Type.Array(ClosedPort, { maxItems: CLOSED_PORTS_MAX })),
    settings: Type.Optional(SettingsReport),
    backupStore: Type.Optional(BackupStoreReport),
    shutdown: Type.Optional(ShutdownNotice),
    troubles: Type.Optional(Type.Array(HostIssue, { maxItems: ISSUES_PER_HOST_MAX })),
  }),
});
export type FactsRecord = Static<typeof FactsRecord>;
/** Host reports are validated individually so that a bad one does not discard the batch. */
export const factsRecord = lazyValidator(FactsRecord);

/**
 * Parses a host report, dropping list items of unknown kinds, which newer agents may send. Returns null if it is still
 * invalid.
 */
export function parseFactsRecord(record: unknown): FactsRecord | null {
  if (factsRecord.Check(record)) return record;
  const known = dropUnknownItems(FactsRecord, record);
  return factsRecord.Check(known) ? known : null;
}

/** Recursively removes the items that fail the schema from arrays of objects. */
function dropUnknownItems(schema: TSchema, value: unknown): unknown {
  const { items, properties } = schema as {
    readonly items?: TSchema;
    readonly properties?: Readonly<Record<string, TSchema>>;
  };
  if (Array.isArray(value) && items !== undefined && "properties" in items)
    return value.filter((item) => Value.Check(items, item));
  if (typeof value !== "object" || value === null || properties === undefined) return value;
  const parts = Object.entries(value).map(([key, part]) => {
    const inner = Object.hasOwn(properties, key) ? properties[key] : undefined;
    return [key, inner === undefined ? part : dropUnknownItems(inner, part)];
  });
  return Object.fromEntries(parts) as unknown;
}

/** RPC that returns as many of the requested host reports as fit in one batch. Null means a malformed batch. */
export const PULL_FACTS = defineRpc("facts.pull", "bulk", {
  request: Type.Object({ peers: Type.Array(Peer, { maxItems: MEMBERS_MAX }) }),
  response: Type.Union([
    Type.Object({ records: Type.Array(Type.Unknown(), { maxItems: MEMBERS_MAX }) }),
    Type.Null(),
  ]),
  onBadRequest: badRequest("peers", "must be a list of peer ids"),
  onBadResponse: () => null,
});
