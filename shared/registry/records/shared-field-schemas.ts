import { Type } from "typebox";

import type { EpochMs } from "#shared/lib/time.ts";
import { USER_NAME_CHARS_MAX, TAG_CHARS_MAX, TAGS_MAX } from "#shared/registry/limits.ts";
import { byText } from "#shared/lib/canonical-json.ts";

// Schemas of the fields that several registry records and commands share.

/** A peer id: see MemberId. */
export const Peer = Type.String({ minLength: 1, maxLength: 128 });
export const Uuid = Type.String({ minLength: 1, maxLength: 128 });
/** Pattern for UUIDs used in file names; rules out path traversal. */
export const PLAIN_UUID = /^[\w-]{1,128}$/;
export const Address = Type.String({ minLength: 1, maxLength: 256 });
export const UserName = Type.String({ minLength: 1, maxLength: USER_NAME_CHARS_MAX });

/** Tags follow Ganeti's rules. */
const Tag = Type.String({ minLength: 1, maxLength: TAG_CHARS_MAX, pattern: "^[\\w.+*/:@-]+$" });
export const Tags = Type.Array(Tag, { maxItems: TAGS_MAX });

export function sortedTags(tags: readonly string[]): string[] {
  return [...new Set(tags)].toSorted(byText);
}

// Stored data is validated more loosely than input, since a limit may have been higher when it was written.

export const Count = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });
export const Timestamp = Type.Unsafe<EpochMs>(Count);
export const Id = Type.String({ minLength: 1 });
