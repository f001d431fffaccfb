import type { MemberId } from "#shared/lib/ids.ts";
import { HOST_ADDRESSES_MAX } from "#shared/lib/limits.ts";
import { byText, canonicalJson } from "#shared/lib/canonical-json.ts";
import type { HostFacts } from "#shared/model/host-facts.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { findNameConflict } from "#shared/registry/queries/members.ts";
import type { DeclaredEngine, Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** The host's own details that are stored in its member record. */
export interface OwnMemberFacts {
  readonly peer: MemberId;
  readonly name: string;
  readonly meshAddrs: readonly string[];
  readonly apiUrls: readonly string[];
  readonly softwareVersion: string;
  /** Main memory, and size of the file system under the bigstore. Bytes; absent when they are not known now. */
  readonly memoryBytes?: number;
  readonly flashBytes?: number;
  /** Directory of the agent's Unix socket, if it is host-wide. A joining host must use the same one. */
  readonly socketDirectory?: string;
  /** Database engines declared in the host's configuration; absent means none. */
  readonly engines?: readonly DeclaredEngine[];
}

/**
 * Relative size change to ignore. Kernel updates slightly change usable memory, and pooled file systems change size
 * with every write.
 */
const SIZE_NOISE = 1 / 64;

export function sizesOf({
  static: { memory_total },
  live,
}: HostFacts): Pick<OwnMemberFacts, "memoryBytes" | "flashBytes"> {
  const flash = live.storage.find(({ kind }) => kind === "bigstore")?.size ?? null;
  return {
    memoryBytes: Math.floor(memory_total),
    ...(flash === null ? {} : { flashBytes: Math.floor(flash) }),
  };
}

/**
 * Returns the next command needed to bring the host's member record up to date. Returns null if it is current or
 * missing (the local registry lags, or the host was removed). Ignores address order. `level` is the registry's rules
 * level.
 */
export function nextMemberUpdate(
  record: Member | undefined,
  own: OwnMemberFacts,
): CommandOf<"member.activate" | "member.update"> | null {
  if (record === undefined) return null;
  const meshAddrs = own.meshAddrs.slice(0, HOST_ADDRESSES_MAX);
  const { engines = [] } = own;
  const enginesMatch = canonicalJson(record.engines ?? []) === canonicalJson(engines);
  const same =
    enginesMatch &&
    sameSet(record.mesh_addrs, meshAddrs) &&
    sameSet(record.api_urls, own.apiUrls) &&
    record.software_version === own.softwareVersion &&
    sameSize(record.memory_bytes, own.memoryBytes) &&
    sameSize(record.flash_bytes, own.flashBytes) &&
    record.socket_directory === own.socketDirectory;
  if (!same) {
    return {
      type: "member.update",
      peer: own.peer,
      mesh_addrs: meshAddrs,
      api_urls: [...own.apiUrls],
      software_version: own.softwareVersion,
      ...(own.memoryBytes === undefined ? {} : { memory_bytes: own.memoryBytes }),
      ...(own.flashBytes === undefined ? {} : { flash_bytes: own.flashBytes }),
      ...(record.socket_directory === own.socketDirectory
        ? {}
        : { socket_directory: own.socketDirectory ?? "" }),
      ...(enginesMatch ? {} : { engines: [...engines] }),
    };
  }
  return record.status === "joining" ? { type: "member.activate", peer: own.peer } : null;
}

/** Matches the temporary host name used during boot, which must not become a member name. */
const PLACEHOLDER_NAME = /^localhost(?:\.|$)/i;

/** Returns the command to rename this member, `taken` if another has the name, or null if there is no need. */
export function planMemberRename(
  state: Readonly<RegistryState>,
  { peer, name }: Pick<OwnMemberFacts, "peer" | "name">,
): CommandOf<"member.update"> | { readonly taken: string } | null {
  const record = state.members.get(peer);
  if (record === undefined || record.name === name || PLACEHOLDER_NAME.test(name)) return null;
  const other = findNameConflict(state, { peer, name });
  return other === undefined ? { type: "member.update", peer, name } : { taken: other.name };
}

/** Compares a host's recorded and current memory or disk size, with a tolerance. Unknown now means unchanged. */
function sameSize(recorded: number | undefined, own: number | undefined): boolean {
  if (own === undefined) return true;
  return recorded !== undefined && Math.abs(recorded - own) <= recorded * SIZE_NOISE;
}

function sameSet(a: readonly string[], b: readonly string[]): boolean {
  return a.length === b.length && a.toSorted(byText).join("\n") === b.toSorted(byText).join("\n");
}
