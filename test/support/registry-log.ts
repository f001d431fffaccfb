import type { ErrorKind } from "#shared/errors/kinds.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Envelope } from "#shared/registry/command-envelope.ts";
import type { NewMember } from "#shared/registry/records/member.ts";
import type { PasswordVerifier } from "#shared/registry/records/user.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import type { Applied, LogEntry } from "#shared/registry/log-entry.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import type { CommandResult, RegistryState } from "#shared/registry/state.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";

export const VERIFIER: PasswordVerifier = {
  kdf: "scrypt",
  n: 1024,
  r: 8,
  p: 1,
  salt: "c2FsdA==",
  stored_key: "c3RvcmVk",
  server_key: "c2VydmVy",
};

/** Builds a member record. `n` makes the peer id, uuid, name and address unique. */
export function makeMember(n: number, more: Partial<NewMember> = {}): NewMember {
  return {
    peer: `peer-${n}`,
    uuid: `uuid-${n}`,
    name: `tnt${n}.public.i`,
    addr: `10.0.0.${n}`,
    external_addrs: [],
    mesh_addrs: [`10.0.0.${n}:9444`],
    api_urls: [`https://10.0.0.${n}:9443`],
    rack_id: null,
    software_version: SOFTWARE_VERSION,
    ...more,
  };
}

export function makeCluster(member = makeMember(1)): Command {
  return {
    type: "cluster.create",
    level: SUPPORTED_LEVEL,
    cluster_id: "cluster-1",
    name: "test",
    member,
    admin: { name: "admin@example.com", verifier: VERIFIER },
    rack_aware: false,
  };
}

/** A registry state and the log that produced it. Assigns sequence numbers as a single agent would. */
export class RegistryLog {
  readonly state: RegistryState;
  readonly entries: LogEntry[] = [];
  #seq = 0;

  constructor(state: RegistryState = emptyState()) {
    this.state = state;
  }

  /** Appends and applies a command, which need not be valid. `more` overrides fields of its envelope. */
  apply(command: unknown, more: { readonly [K in keyof Envelope]?: unknown } = {}): Applied {
    this.#seq += 1;
    const seq = this.#seq;
    const envelope = {
      v: 1,
      origin: "peer-1",
      session: 1,
      seq,
      ack: seq,
      by: "agent",
      at: seq,
      command,
      ...more,
    };
    return this.append(JSON.stringify(envelope));
  }

  /** Appends and applies a log entry with raw data. */
  append(data: string, kind: LogEntry["kind"] = "command"): Applied {
    const entry: LogEntry = { index: this.state.index + 1, term: 1, kind, data };
    const applied = applyEntry(this.state, entry);
    if (applied.halted === null) this.entries.push(entry);
    return applied;
  }

  /** Applies a command and returns its value. Throws if it is rejected. */
  must(command: Command): Extract<CommandResult, { ok: true }>["value"] {
    const { result } = this.apply(command);
    if (result?.ok !== true) throw new Error(`${command.type} was refused: ${JSON.stringify(result)}`);
    return result.value;
  }
}

/** Returns the error kind of a rejected command, or null if it succeeded or had no result. */
export function kindOf({ result }: Applied): ErrorKind | null {
  return result?.ok === false ? result.refusal.kind : null;
}
