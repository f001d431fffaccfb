import { Type, type TSchema } from "typebox";

/** The parameter schema of a Ganeti opcode (job operation). */
export interface Opcode {
  /** Accepted parameters. A null value counts as omitted. */
  readonly takes: Readonly<Record<string, TSchema>>;
  readonly needs?: readonly string[];
  /** Maps parameter aliases to their canonical names. */
  readonly renamed?: Readonly<Record<string, string>>;
}

export const Text = Type.String({ minLength: 1, maxLength: 4096 });
export const Texts = Type.Array(Text, { maxItems: 4096 });
export const Flag = Type.Boolean();
export const AnyObject = Type.Record(Type.String(), Type.Unknown());
