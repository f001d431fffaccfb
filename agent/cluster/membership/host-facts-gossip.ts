import type { Log } from "#agent/ports/log.ts";
import type { HostReport } from "#agent/ports/membership.ts";
import type { Transport, Wire } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { HOST_FACTS_BYTES_MAX } from "#shared/lib/limits.ts";
import { BucketHashes, bucketOf } from "#shared/cluster/membership/table-bucket-hashes.ts";
import { AntiEntropyTrigger } from "#shared/cluster/membership/anti-entropy-trigger.ts";
import { randomSample } from "#shared/cluster/membership/random-sample-set.ts";

import { FactHolders } from "./host-facts-holders.ts";
import { FactsFetcher } from "./host-facts-fetcher.ts";
import { isNewer, nextVersion } from "./host-facts-versions.ts";
import {
  factsCompare,
  factsDigest,
  factsRecord,
  parseFactsRecord,
  type FactsDigest,
  type FactsRecord,
  type Version,
  PULL_FACTS,
} from "./message-schemas.ts";

/**
 * Peers notified per gossip round, and rounds per update, in a full mesh: one round misses one host in 20 (e⁻³), three
 * miss one in 8,000 (e⁻⁹). In a partial mesh, one round to all neighbors costs the same and misses none.
 */
const FANOUT = 3;
const ROUNDS = 3;
const ROUND_PERIOD_MS = 200;
/** Maximum encoded size of the host reports in one response. The rest needs another request. */
const BATCH_BYTES_MAX = 1024 * 1024;

interface StoredReport {
  readonly record: FactsRecord;
  /** The host report as received, forwarded unchanged to peers that may understand more of its fields. */
  readonly raw: Wire;
  readonly bytes: number;
}

/**
 * Replicates each host's own report to all hosts. Each report has one writer, and the newest version wins. Only
 * versions are pushed; a peer pulls a missing report from the advertiser.
 *
 * Members trust a report's stated author: reports are relayed by third parties and are unsigned.
 */
export class FactsExchange {
  readonly #deps: { readonly transport: Transport; readonly log: Log; readonly random: () => number };
  readonly #onUpdate: (peer: MemberId) => void;
  readonly #neighbors: () => ReadonlySet<MemberId> | null;
  readonly #reports = new Map<MemberId, StoredReport>();
  #members: ReadonlySet<MemberId> = new Set();
  /** Remaining gossip rounds for each host's newest report. */
  readonly #pendingRounds = new Map<MemberId, number>();
  readonly #holders = new FactHolders();
  readonly #hashes = new BucketHashes();
  readonly #antiEntropy = new AntiEntropyTrigger();
  readonly #fetcher: FactsFetcher;
  #version: Version;
  #nextRoundMs = 0;
  #stopped = false;

  constructor(
    deps: { readonly transport: Transport; readonly log: Log; readonly random: () => number },
    options: {
      readonly starts: number;
      readonly onUpdate: (peer: MemberId) => void;
      /** Returns the peers to gossip to, or null for any peer. */
      readonly near: () => ReadonlySet<MemberId> | null;
    },
  ) {
    this.#deps = deps;
    this.#onUpdate = options.onUpdate;
    this.#neighbors = options.near;
    this.#version = [options.starts, 0];
    this.#fetcher = new FactsFetcher({
      ...deps,
      store: {
        needs: (host, version) => this.#needs(host, version),
        accept: (from, response) => this.#accept(from, response),
      },
    });
  }

  start(): void {
    const { transport } = this.#deps;
    transport.onMessage("facts.compare", (from, body) => this.#onCompare(from, body));
    transport.onMessage("facts.digest", (from, body) => this.#onDigest(from, body));
    PULL_FACTS.handle(transport, ({ peers }) => this.#handlePull(peers));
  }

  stop(): void {
    this.#stopped = true;
  }

  replicas(members: ReadonlySet<MemberId>): void {
    this.#members = members;
    for (const peer of this.#reports.keys()) {
      if (members.has(peer) || peer === this.#deps.transport.self) continue;
      this.#reports.delete(peer);
      this.#hashes.set(peer, null);
      this.#pendingRounds.delete(peer);
      this.#holders.forget(peer);
    }
  }

  report(peer: MemberId): HostReport | null {
    return this.#reports.get(peer)?.record.report ?? null;
  }

  version(peer: MemberId): Version | null {
    return this.#reports.get(peer)?.record.version ?? null;
  }

  /** Publishes this host's report. A report that violates the wire schema is not sent, as all peers would drop it. */
  publish(report: HostReport): void {
    const { log, transport } = this.#deps;
    const record = {
      version: nextVersion(this.#version),
      report: structuredClone(report) as FactsRecord["report"],
    };
    const bytes = sizeOf(record);
    if (!factsRecord.Check(record) || bytes > HOST_FACTS_BYTES_MAX || report.peer !== transport.self) {
      log.error(
        { bytes, errors: factsRecord.Errors(record).slice(0, 3) },
        "local host report is invalid and was not published",
      );
      return;
    }
    this.#version = record.version;
    this.#store(transport.self, { record, raw: record, bytes });
    this.#gossipUpdates();
    this.#onUpdate(transport.self);
  }

  get quiet(): boolean {
    return this.#pendingRounds.size === 0;
  }

  tick(nowMs: number): void {
    if (nowMs < this.#nextRoundMs || this.#pendingRounds.size === 0) return;
    this.#nextRoundMs = nowMs + ROUND_PERIOD_MS;
    this.#gossipUpdates();
  }

  /** Hash of the versions of all stored host reports. */
  get fingerprint(): number {
    return this.#hashes.whole;
  }

  /** Compares a peer's report fingerprint with the local one, and starts a sync if they keep differing. */
  compare(peer: MemberId, fingerprint: number, nowMs: number): void {
    if (this.#stopped || !this.#members.has(peer)) return;
    if (this.#antiEntropy.onComparison(fingerprint === this.#hashes.whole, nowMs))
      this.#requestComparison(peer);
  }

  /** Starts a two-way sync of host reports with a peer that has connected or reconnected. */
  onPeerConnected(peer: MemberId, nowMs: number): void {
    if (this.#antiEntropy.onPeerReturned(nowMs)) this.#requestComparison(peer);
  }

  #requestComparison(peer: MemberId): void {
    this.#deps.transport.send(peer, "control", "facts.compare", { table: this.#hashes.buckets });
  }

  /**
   * Sends a peer the host report versions of all buckets whose hashes differ. The peer responds with its newer versions
   * and pulls what it lacks.
   */
  #onCompare(from: MemberId, body: Wire): void {
    if (this.#stopped || !this.#members.has(from)) return;
    if (!factsCompare.Check(body)) {
      this.#deps.log.warn({ from }, "dropped a malformed comparison of host facts");
      return;
    }
    const buckets = this.#hashes.differing(body.table);
    if (buckets.length > 0) this.#sendDigest(from, this.#hostsIn(buckets), buckets);
  }

  #hostsIn(buckets: readonly number[]): MemberId[] {
    const desired = new Set(buckets);
    return [...this.#reports.keys()].filter((host) => desired.has(bucketOf(host)));
  }

  #store(host: MemberId, stored: StoredReport): void {
    this.#reports.set(host, stored);
    this.#hashes.set(host, stored.record.version.join(" "));
    this.#pendingRounds.set(host, this.#neighbors() === null ? ROUNDS : 1);
  }

  #gossipUpdates(): void {
    const hosts = [...this.#pendingRounds.keys()];
    for (const peer of this.#neighbors() ?? this.#randomPeers(FANOUT)) {
      const lacking = hosts.filter((host) => !this.#holds(peer, host));
      if (lacking.length > 0) this.#sendDigest(peer, lacking, []);
    }
    for (const [host, rounds] of this.#pendingRounds) {
      if (rounds > 1) {
        this.#pendingRounds.set(host, rounds - 1);
        continue;
      }
      this.#pendingRounds.delete(host);
      this.#holders.forget(host);
    }
  }

  #holds(peer: MemberId, host: MemberId): boolean {
    const version = this.version(host);
    return version !== null && this.#holders.has(peer, host, version);
  }

  #sendDigest(to: MemberId, hosts: readonly MemberId[], buckets: readonly number[]): void {
    const versions: Record<MemberId, Version> = {};
    for (const host of hosts) {
      const version = this.version(host);
      if (version !== null) versions[host] = version;
    }
    const digest: FactsDigest = { versions, buckets: [...buckets] };
    this.#deps.transport.send(to, "control", "facts.digest", digest);
  }

  #onDigest(from: MemberId, body: Wire): void {
    if (this.#stopped || !this.#members.has(from)) return;
    if (!factsDigest.Check(body)) {
      this.#deps.log.warn({ from }, "dropped a malformed digest of host facts");
      return;
    }
    const own = body.versions[this.#deps.transport.self];
    if (own !== undefined) this.#supersede(own);
    for (const [host, version] of Object.entries(body.versions))
      if (this.#pendingRounds.has(host) || this.#needs(host, version))
        this.#holders.record(from, host, version);
    this.#fetcher.onOffer(from, body.versions);
    const newer = this.#hostsIn(body.buckets).filter((host) => {
      const theirs = body.versions[host];
      const ours = this.version(host);
      return ours !== null && (theirs === undefined || isNewer(ours, theirs));
    });
    if (newer.length > 0) this.#sendDigest(from, newer, []);
  }

  /**
   * Republishes with a higher version if peers hold a newer report of this host, as after its start count was lost with
   * its disk.
   */
  #supersede(seen: Version): void {
    if (!isNewer(seen, this.#version)) return;
    this.#version = seen;
    const report = this.report(this.#deps.transport.self);
    if (report !== null) this.publish(report);
  }

  #needs(host: MemberId, version: Version): boolean {
    if (host === this.#deps.transport.self || !this.#members.has(host)) return false;
    const held = this.version(host);
    return held === null || isNewer(version, held);
  }

  #accept(from: MemberId, body: Wire): ReadonlySet<MemberId> {
    const got = new Set<MemberId>();
    const response = PULL_FACTS.parseResponse(body, from);
    if (response === null) {
      this.#deps.log.warn({ from }, "dropped a malformed batch of host facts");
      return got;
    }
    for (const raw of response.records as readonly Wire[]) {
      const bytes = sizeOf(raw);
      const record = parseFactsRecord(raw);
      if (record === null || bytes > HOST_FACTS_BYTES_MAX) {
        this.#deps.log.warn({ from, bytes }, "dropped malformed host facts");
        continue;
      }
      const { peer } = record.report;
      if (!this.#needs(peer, record.version)) continue;
      got.add(peer);
      this.#store(peer, { record, raw, bytes });
      this.#onUpdate(peer);
    }
    return got;
  }

  #handlePull(peers: readonly MemberId[]): { records: Wire[] } {
    const records: Wire[] = [];
    let bytes = 0;
    for (const peer of peers) {
      const stored = this.#reports.get(peer);
      if (stored === undefined) continue;
      if (records.length > 0 && bytes + stored.bytes > BATCH_BYTES_MAX) break;
      bytes += stored.bytes;
      records.push(stored.raw);
    }
    return { records };
  }

  #randomPeers(count: number): readonly MemberId[] {
    const candidates = this.#deps.transport.connected().filter((peer) => this.#members.has(peer));
    return randomSample(count, candidates, this.#deps.random);
  }
}

function sizeOf(value: unknown): number {
  return Buffer.byteLength(JSON.stringify(value));
}
