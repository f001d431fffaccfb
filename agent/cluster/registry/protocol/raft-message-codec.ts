import { CONSENSUS_ENTRY_KINDS } from "./rpc-schemas.ts";
import type { Wire } from "#agent/ports/mesh-transport.ts";
import { type Entry, Message } from "#shared/cluster/consensus/raft-messages.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { lazyValidator } from "#shared/lib/lazy-validator.ts";

// Wire encoding of Raft messages. Sender and recipient are omitted because the link authenticates them. Frequent
// messages are arrays tagged with a letter; the rest are objects. Heartbeat size determines an idle cluster's traffic.

type Kind = Message["type"];
type MessageOf<K extends Kind> = Extract<Message, { type: K }>;
type Body<K extends Kind> = Omit<MessageOf<K>, "from" | "to" | "type">;

/** Array encoding of one message type. The output of `read` is validated like any other message. */
interface CompactCodec<K extends Kind> {
  readonly letter: string;
  write(message: MessageOf<K>): readonly Wire[];
  read(fields: readonly Wire[]): { readonly [F in keyof Body<K>]: unknown };
}

const COMPACT_CODECS: { readonly [K in Kind]?: CompactCodec<K> } = {
  heartbeat: {
    letter: "h",
    write: ({ term, commit, round }) => [term, commit, round],
    read: ([term, commit, round]) => ({ term, commit, round }),
  },
  heartbeat_answer: {
    letter: "H",
    write: ({ term, round }) => [term, round],
    read: ([term, round]) => ({ term, round }),
  },
  commit: {
    letter: "c",
    write: ({ term, commit }) => [term, commit],
    read: ([term, commit]) => ({ term, commit }),
  },
  append: {
    letter: "a",
    write: ({ term, prevIndex, prevTerm, commit, entries }) => [
      term,
      prevIndex,
      prevTerm,
      commit,
      entries.map(({ term: of, kind, data }) => [of, CONSENSUS_ENTRY_KINDS.indexOf(kind), data]),
    ],
    read: ([term, prevIndex, prevTerm, commit, entries]) => ({
      term,
      prevIndex,
      prevTerm,
      commit,
      entries: Array.isArray(entries)
        ? entries.map((one, i) => readEntry(one as Wire, Number(prevIndex) + 1 + i))
        : null,
    }),
  },
  append_answer: {
    letter: "A",
    write: ({ term, ok, index, hintTerm }) => [term, ok, index, hintTerm],
    read: ([term, ok, index, hintTerm]) => ({ term, ok, index, hintTerm }),
  },
};

const messageValidator = lazyValidator(Message);
const KIND_OF = new Map(Object.entries(COMPACT_CODECS).map(([kind, { letter }]) => [letter, kind as Kind]));

export function encodeMessage(message: Message): Wire {
  // TypeScript cannot correlate the message type with its codec through a variable.
  const codec = COMPACT_CODECS[message.type] as CompactCodec<Kind> | undefined;
  if (codec !== undefined) return [codec.letter, ...codec.write(message)];
  const { from: _from, to: _to, ...rest } = message;
  return rest;
}

/** Decodes a Raft message, or returns null if invalid. A body with `from` or `to` is rejected to prevent spoofing. */
export function decodeMessage(from: MemberId, to: MemberId, body: Wire): Message | null {
  const fields = Array.isArray(body) ? readList(body) : body;
  if (fields === null || typeof fields !== "object" || "from" in fields || "to" in fields) return null;
  const message: unknown = { ...fields, from, to };
  return messageValidator.Check(message) ? message : null;
}

function readList([letter, ...fields]: readonly Wire[]): object | null {
  const kind = typeof letter === "string" ? KIND_OF.get(letter) : undefined;
  const codec = kind === undefined ? undefined : (COMPACT_CODECS[kind] as CompactCodec<Kind>);
  return codec === undefined ? null : { type: kind, ...codec.read(fields) };
}

/** Decodes a log entry. Indexes are not transmitted because a message's entries are consecutive. */
function readEntry(entry: Wire, index: number): { readonly [F in keyof Entry]: unknown } | null {
  if (!Array.isArray(entry)) return null;
  const [term, kind, data] = entry as readonly Wire[];
  return { index, term, kind: typeof kind === "number" ? CONSENSUS_ENTRY_KINDS[kind] : undefined, data };
}
