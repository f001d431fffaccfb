import { Type, type TSchema } from "typebox";

export type Fields = Readonly<Record<string, TSchema>>;

/** An answer that is more than a schema of JSON. Without `body` it has none. */
export interface Answer {
  readonly means?: string;
  readonly body?: TSchema;
  /** Default: JSON. */
  readonly media?: string;
  /** What each one means, by name. */
  readonly headers?: Readonly<Record<string, string>>;
}

/** What a route does not declare by itself. What is said here takes the place of what it does declare. */
export interface Details {
  /** CommonMark: paragraphs, lists and code spans. */
  readonly about?: string;
  /** What the steps of its path mean, where that is not as in the rest of the API. */
  readonly steps?: Readonly<Record<string, string>>;
  /** Optional, but for those in `needs`. */
  readonly query?: Fields;
  readonly headers?: Fields;
  readonly needs?: readonly string[];
  /** It may be left out where null is among its alternatives. */
  readonly body?: TSchema;
  readonly answers?: Readonly<Record<number, Answer>>;
}

/** `id` names the function of a generated client, so one that was released stays. */
export type Operation = readonly [id: string, summary: string, details?: Details];

/** Operations that belong together, each by `METHOD /path/:step`. */
export interface Chapter {
  readonly about: string;
  readonly operations: Readonly<Record<string, Operation>>;
}

/** What has to be said of an API beside its routes. A route that no chapter names is described by its schemas and its gate alone. */
export interface Description {
  readonly title: string;
  readonly about: string;
  /** What the paths in `chapters` leave out at their start. */
  readonly base: string;
  /** The path under which a route is told, which several may share; null for one that only refuses. Default: its own. */
  readonly pathOf?: (method: string, url: string) => string | null;
  readonly chapters: Readonly<Record<string, Chapter>>;
  /** What steps of paths mean, by their names. */
  readonly steps: Readonly<Record<string, string>>;
  /** Of every request that needs a login. */
  readonly headers?: Fields;
  /** The body of every refusal. */
  readonly error: TSchema;
  /** Schemas that get a name. Whatever is no schema is passed over, so all exports of a module will do. */
  readonly named: Readonly<Record<string, unknown>>;
}

export const Text = Type.String();
export const Whole = Type.Integer();
export const Flag = Type.Boolean();
export const Texts = Type.Array(Text);
export const AnyObject = Type.Record(Type.String(), Type.Unknown());

export function orNull(schema: TSchema): TSchema {
  return Type.Union([schema, Type.Null()]);
}

/** The same schema, with its meaning. */
export function told(schema: TSchema, description: string): TSchema {
  return { ...schema, description };
}

/** An object that has all `always` and may have any of `maybe`. */
export function object(always: Fields, maybe: Fields = {}): TSchema {
  return { type: "object", required: Object.keys(always), properties: { ...always, ...maybe } };
}

/** Fields of one type, named with blanks between them. */
export function each(names: string, schema: TSchema): Fields {
  return Object.fromEntries(names.split(" ").map((name) => [name, schema]));
}

/** Answered with 200 and this. */
export function gives(body: TSchema, more: Details = {}): Details {
  return { ...more, answers: { 200: { body }, ...more.answers } };
}
