import { Value } from "typebox/value";

import { assert } from "#shared/lib/assert.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { tryParseJson } from "#shared/lib/json.ts";

import { type Entry, VoterConfig } from "./raft-messages.ts";
import { isJoint } from "./quorum.ts";

/** Initial configuration: it has no voters, so no leader can be elected. */
const EMPTY_CONFIG: VoterConfig = { voters: [], outgoing: [], learners: [] };

export function encodeConfig(config: VoterConfig): string {
  return JSON.stringify(config);
}

/** Parses a `config` entry. Returns null if invalid, so that a peer cannot inject a broken configuration. */
export function decodeConfig(data: string): VoterConfig | null {
  const value = tryParseJson(data);
  return Value.Check(VoterConfig, value) && value.voters.length > 0 ? value : null;
}

export interface ConfigTarget {
  readonly voters: readonly MemberId[];
  readonly learners: readonly MemberId[];
}

/**
 * The configuration to append next on the way from a settled one to the target, or why there is none.
 *
 * Invariant (dissertation §4.1, §4.3): when the voters differ by more than one, old and new majorities might not overlap, so
 * the change goes through a joint configuration; otherwise one step is enough.
 */
export function planChange(
  current: VoterConfig,
  target: ConfigTarget,
): VoterConfig | "no_voters" | "unchanged" {
  assert(!isJoint(current), "a change starts from a settled configuration");
  const voters = distinct(target.voters);
  const learners = distinct(target.learners).filter((member) => !voters.includes(member));
  if (voters.length === 0) return "no_voters";
  if (sameMembers(voters, current.voters) && sameMembers(learners, current.learners)) return "unchanged";
  const added = voters.filter((member) => !current.voters.includes(member)).length;
  const removed = current.voters.filter((member) => !voters.includes(member)).length;
  const outgoing = added + removed > 1 ? [...current.voters] : [];
  return { voters, outgoing, learners };
}

export function leaveJointConfig(joint: VoterConfig): VoterConfig {
  return { voters: joint.voters, outgoing: [], learners: joint.learners };
}

function distinct(members: readonly MemberId[]): MemberId[] {
  return [...new Set(members)].sort(byText);
}

function sameMembers(a: readonly MemberId[], b: readonly MemberId[]): boolean {
  return a.length === b.length && a.every((member) => b.includes(member));
}

interface ConfigAt {
  readonly index: number;
  readonly config: VoterConfig;
}

/**
 * Which configuration holds from which index on. A configuration counts from the moment it is in the log, committed or not
 * (§4.1), so cutting off the log's tail must bring back the one before.
 */
export class ConfigHistory {
  #history: ConfigAt[] = [{ index: 0, config: EMPTY_CONFIG }];

  get current(): VoterConfig {
    return this.#newest.config;
  }

  /** Log index of the entry or snapshot that holds the current voter configuration. */
  get currentIndex(): number {
    return this.#newest.index;
  }

  get #newest(): ConfigAt {
    const newest = this.#history.at(-1);
    assert(newest !== undefined, "there is always a configuration");
    return newest;
  }

  /** Records a snapshot's voter configuration, retaining earlier committed ones until it is installed. */
  restored(index: number, config: VoterConfig): void {
    this.#history.push({ index, config });
  }

  appended(entry: Entry): void {
    if (entry.kind !== "config") return;
    const config = decodeConfig(entry.data);
    assert(config !== null, "a config entry was checked before it was appended");
    this.#history.push({ index: entry.index, config });
  }

  truncated(from: number): void {
    while (this.#history.length > 1 && this.currentIndex >= from) this.#history.pop();
  }

  /** The voter configuration as of a log index that has not been compacted away. */
  at(index: number): VoterConfig {
    return (this.#history.findLast((item) => item.index <= index) ?? this.#newest).config;
  }

  /** Discards voter configurations older than the one in effect at this log index. */
  compacted(index: number): void {
    const keep = this.#history.findLastIndex((item) => item.index <= index);
    if (keep > 0) this.#history.splice(0, keep);
  }
}
