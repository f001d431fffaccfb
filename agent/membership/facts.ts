import type { Log } from "#agent/ports/log.ts";
import type { HostReport } from "#agent/ports/membership.ts";
import type { Transport, Wire } from "#agent/ports/transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { HOST_FACTS_BYTES_MAX } from "#shared/lib/limits.ts";
import { BucketHashes, bucketOf } from "#shared/membership/bucket-hashes.ts";
import { Disagreement } from "#shared/membership/disagreement.ts";
import { drawSome } from "#shared/membership/draw-set.ts";

import { FactHolders } from "./fact-holders.ts";
import { FactPulls } from "./fact-pulls.ts";
import { isNewer, nextOf } from "./fact-versions.ts";
import {
  factsBatch,
  factsCompare,
  factsDigest,
  factsPull,
  factsRecord,
  understood,
  type FactsDigest,
  type FactsRecord,
  type Version,
} from "./wire.ts";

/**
 * Peers notified per gossip round, and rounds per update, in a full mesh: one round misses one host in 20 (e⁻³), three
 * miss one in 8,000 (e⁻⁹). In a partial mesh, one round to all neighbors costs the same and misses none.
 */
const FANOUT = 3;
const ROUNDS = 3;
const ROUND_PERIOD_MS = 200;
/** Maximum encoded size of the reports in one response. The rest needs another request. */
const BATCH_BYTES_MAX = 1024 * 1024;

interface Kept {
  readonly record: FactsRecord;
  /** The report as received, forwarded unchanged to peers that may understand more of its fields. */
  readonly told: Wire;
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
  readonly #starts: number;
  readonly #onNews: (peer: MemberId) => void;
  readonly #near: () => ReadonlySet<MemberId> | null;
  readonly #kept = new Map<MemberId, Kept>();
  #members: ReadonlySet<MemberId> = new Set();
  /** Remaining gossip rounds for each host's newest report. */
  readonly #news = new Map<MemberId, number>();
  readonly #holders = new FactHolders();
  readonly #hashes = new BucketHashes();
  readonly #disagreement = new Disagreement();
  readonly #pulls: FactPulls;
  #version: Version;
  #nextRoundMs = 0;
  #stopped = false;

  constructor(
    deps: { readonly transport: Transport; readonly log: Log; readonly random: () => number },
    options: {
      readonly starts: number;
      readonly onNews: (peer: MemberId) => void;
      /** Returns the peers to gossip to, or null for any peer. */
      readonly near: () => ReadonlySet<MemberId> | null;
    },
  ) {
    this.#deps = deps;
    this.#starts = options.starts;
    this.#onNews = options.onNews;
    this.#near = options.near;
    this.#version = [this.#starts, 0];
    this.#pulls = new FactPulls({
      ...deps,
      keeper: {
        wants: (host, version) => this.#wants(host, version),
        take: (from, answer) => this.#take(from, answer),
      },
    });
  }

  start(): void {
    const { transport } = this.#deps;
    transport.onMessage("facts.compare", (from, body) => this.#onCompare(from, body));
    transport.onMessage("facts.digest", (from, body) => this.#onDigest(from, body));
    transport.onRequest("facts.pull", (_from, body) => Promise.resolve(this.#answerPull(body)));
  }

  stop(): void {
    this.#stopped = true;
  }

  setMembers(members: ReadonlySet<MemberId>): void {
    this.#members = members;
    for (const peer of this.#kept.keys()) {
      if (members.has(peer) || peer === this.#deps.transport.self) continue;
      this.#kept.delete(peer);
      this.#hashes.set(peer, null);
      this.#news.delete(peer);
      this.#holders.forget(peer);
    }
  }

  report(peer: MemberId): HostReport | null {
    return this.#kept.get(peer)?.record.report ?? null;
  }

  version(peer: MemberId): Version | null {
    return this.#kept.get(peer)?.record.version ?? null;
  }

  /** Publishes this host's report. A report that violates the wire schema is not sent, as all peers would drop it. */
  publish(report: HostReport): void {
    const { log, transport } = this.#deps;
    const record = {
      version: nextOf(this.#version),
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
    this.#keep(transport.self, { record, told: record, bytes });
    this.#tellNews();
    this.#onNews(transport.self);
  }

  /** Whether no updates are waiting to be gossiped. */
  get quiet(): boolean {
    return this.#news.size === 0;
  }

  /** Gossips pending updates if a round is due. */
  tick(nowMs: number): void {
    if (nowMs < this.#nextRoundMs || this.#news.size === 0) return;
    this.#nextRoundMs = nowMs + ROUND_PERIOD_MS;
    this.#tellNews();
  }

  /** Hash of the versions of all stored host reports. */
  get fingerprint(): number {
    return this.#hashes.whole;
  }

  /** Compares a peer's report fingerprint with the local one, and starts a sync if they keep differing. */
  compare(peer: MemberId, fingerprint: number, nowMs: number): void {
    if (this.#stopped || !this.#members.has(peer)) return;
    if (this.#disagreement.seen(fingerprint === this.#hashes.whole, nowMs)) this.#askToCompare(peer);
  }

  /** Starts a two-way sync of host reports with a peer that has connected or reconnected. */
  greet(peer: MemberId, nowMs: number): void {
    if (this.#disagreement.returned(nowMs)) this.#askToCompare(peer);
  }

  #askToCompare(peer: MemberId): void {
    this.#deps.transport.send(peer, "control", "facts.compare", { table: this.#hashes.buckets });
  }

  /**
   * Sends the report versions of all differing buckets. The peer responds with its newer versions and pulls what it
   * lacks.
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
    const wanted = new Set(buckets);
    return [...this.#kept.keys()].filter((host) => wanted.has(bucketOf(host)));
  }

  #keep(host: MemberId, kept: Kept): void {
    this.#kept.set(host, kept);
    this.#hashes.set(host, kept.record.version.join(" "));
    this.#news.set(host, this.#near() === null ? ROUNDS : 1);
  }

  #tellNews(): void {
    const hosts = [...this.#news.keys()];
    for (const peer of this.#near() ?? this.#somePeers(FANOUT)) {
      const lacking = hosts.filter((host) => !this.#holds(peer, host));
      if (lacking.length > 0) this.#sendDigest(peer, lacking, []);
    }
    for (const [host, rounds] of this.#news) {
      if (rounds > 1) {
        this.#news.set(host, rounds - 1);
        continue;
      }
      this.#news.delete(host);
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
    if (own !== undefined) this.#outrank(own);
    for (const [host, version] of Object.entries(body.versions))
      if (this.#news.has(host) || this.#wants(host, version)) this.#holders.said(from, host, version);
    this.#pulls.offered(from, body.versions);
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
  #outrank(seen: Version): void {
    if (!isNewer(seen, this.#version)) return;
    this.#version = seen;
    const report = this.report(this.#deps.transport.self);
    if (report !== null) this.publish(report);
  }

  #wants(host: MemberId, version: Version): boolean {
    if (host === this.#deps.transport.self || !this.#members.has(host)) return false;
    const held = this.version(host);
    return held === null || isNewer(version, held);
  }

  /** Stores the valid, newer reports from a response and returns their hosts. */
  #take(from: MemberId, answer: Wire): ReadonlySet<MemberId> {
    const got = new Set<MemberId>();
    if (!factsBatch.Check(answer)) {
      this.#deps.log.warn({ from }, "dropped a malformed batch of host facts");
      return got;
    }
    for (const told of answer.records as readonly Wire[]) {
      const bytes = sizeOf(told);
      const record = understood(told);
      if (record === null || bytes > HOST_FACTS_BYTES_MAX) {
        this.#deps.log.warn({ from, bytes }, "dropped malformed host facts");
        continue;
      }
      const { peer } = record.report;
      const held = this.version(peer);
      const newer = held === null || isNewer(record.version, held);
      if (!newer || peer === this.#deps.transport.self || !this.#members.has(peer)) continue;
      got.add(peer);
      this.#keep(peer, { record, told, bytes });
      this.#onNews(peer);
    }
    return got;
  }

  #answerPull(body: Wire): Wire {
    if (!factsPull.Check(body))
      throw new AppError("bad_request", { field: "peers", rule: "must be a list of peer ids" });
    const records: Wire[] = [];
    let bytes = 0;
    for (const peer of body.peers) {
      const kept = this.#kept.get(peer);
      if (kept === undefined) continue;
      if (records.length > 0 && bytes + kept.bytes > BATCH_BYTES_MAX) break;
      bytes += kept.bytes;
      records.push(kept.told);
    }
    return { records };
  }

  #somePeers(count: number): readonly MemberId[] {
    const able = this.#deps.transport.connected().filter((peer) => this.#members.has(peer));
    return drawSome(count, able, this.#deps.random);
  }
}

function sizeOf(value: unknown): number {
  return Buffer.byteLength(JSON.stringify(value));
}
