import { Type, type Static, type TSchema } from "typebox";
import { Value } from "typebox/value";

import { checkerOf } from "#shared/lib/checker.ts";
import {
  CLOSED_PORTS_MAX,
  HOST_ADDRESSES_MAX,
  MEMBERS_MAX,
  TAKEN_PORTS_MAX,
  TROUBLES_PER_HOST_MAX,
} from "#shared/lib/limits.ts";
import { BucketNumbers, Fingerprint, Fingerprints, SwimMessage } from "#shared/membership/messages.ts";
import { ClosedPort } from "#shared/model/closed-port.ts";
import { HostFacts } from "#shared/model/hardware.ts";
import { HostInstances } from "#shared/model/instances.ts";
import { ServiceReport, SERVICES_PER_HOST_MAX } from "#shared/model/services.ts";
import { Trouble } from "#shared/model/troubles.ts";

const Peer = Type.String({ minLength: 1, maxLength: 128 });
const Count = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });

/** Body of topic `swim`: a message, and what rides along with probes. Absent keys cost nothing; probes are most of the traffic. */
const SwimFrame = Type.Object({
  message: SwimMessage,
  /** With a ping: fingerprint of the sender's table of report versions. */
  facts: Type.Optional(Fingerprint),
  /**
   * With the answer to a ping: when that came in and when this was sent, by the sender's wall clock in milliseconds since
   * the epoch. From these offsets are measured (RFC 5905, section 8).
   */
  clock: Type.Optional(Type.Tuple([Type.Number(), Type.Number()])),
});
export type SwimFrame = Static<typeof SwimFrame>;
export const swimFrame = checkerOf(SwimFrame);

/** Order of one host's reports: starts of its agent, then count since. */
export const Version = Type.Tuple([Count, Count]);
export type Version = Static<typeof Version>;

/** Body of topic `facts.compare`: "our tables of versions differ; these are the fingerprints of mine." */
const FactsCompare = Type.Object({ table: Fingerprints });
export const factsCompare = checkerOf(FactsCompare);

/** Body of topic `facts.digest`: which report of each host the sender has. */
const FactsDigest = Type.Object({
  versions: Type.Record(Peer, Version, { maxProperties: MEMBERS_MAX }),
  /** Parts of the table in which these are all that it has, so that what is missing here is missing there. */
  buckets: BucketNumbers,
});
export type FactsDigest = Static<typeof FactsDigest>;
export const factsDigest = checkerOf(FactsDigest);

/** Request `facts.pull`. */
const FactsPull = Type.Object({ peers: Type.Array(Peer, { maxItems: MEMBERS_MAX }) });
export const factsPull = checkerOf(FactsPull);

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
    takenPorts: Type.Optional(Type.Array(Type.Integer(), { maxItems: TAKEN_PORTS_MAX })),
    closedPorts: Type.Optional(Type.Array(ClosedPort, { maxItems: CLOSED_PORTS_MAX })),
    troubles: Type.Optional(Type.Array(Trouble, { maxItems: TROUBLES_PER_HOST_MAX })),
  }),
});
export type FactsRecord = Static<typeof FactsRecord>;
/** One host's report with its version. Each is judged by itself, so that one bad one does not cost the others. */
export const factsRecord = checkerOf(FactsRecord);

/**
 * A report as far as this program knows it: hosts with a newer one may run, offer or watch what is of no kind known here, and that alone is left out.
 * Null where more is wrong.
 */
export function understood(record: unknown): FactsRecord | null {
  if (factsRecord.Check(record)) return record;
  const known = knownPart(FactsRecord, record);
  return factsRecord.Check(known) ? known : null;
}

/** Without what does not fit in lists of objects. */
function knownPart(schema: TSchema, value: unknown): unknown {
  const { items, properties } = schema as {
    readonly items?: TSchema;
    readonly properties?: Readonly<Record<string, TSchema>>;
  };
  if (Array.isArray(value) && items !== undefined && "properties" in items)
    return value.filter((item) => Value.Check(items, item));
  if (typeof value !== "object" || value === null || properties === undefined) return value;
  const parts = Object.entries(value).map(([key, part]) => {
    const inner = Object.hasOwn(properties, key) ? properties[key] : undefined;
    return [key, inner === undefined ? part : knownPart(inner, part)];
  });
  return Object.fromEntries(parts) as unknown;
}

/** Answer to `facts.pull`: as many of the wanted records as fit into a batch. */
const FactsBatch = Type.Object({ records: Type.Array(Type.Unknown(), { maxItems: MEMBERS_MAX }) });
export const factsBatch = checkerOf(FactsBatch);
