import { Type, type TSchema } from "typebox";

export type Fields = Readonly<Record<string, TSchema>>;

/** Documents a response. Omit `body` for an empty one. */
export interface ResponseDoc {
  readonly means?: string;
  readonly body?: TSchema;
  /** Media type; JSON by default. */
  readonly media?: string;
  /** Header descriptions by name. */
  readonly headers?: Readonly<Record<string, string>>;
}

/** Documentation that extends or overrides what a route declares. */
export interface OperationDetails {
  /** CommonMark: paragraphs, lists and code spans. */
  readonly about?: string;
  /** Path parameter descriptions that override the API-wide ones. */
  readonly pathParams?: Readonly<Record<string, string>>;
  /** Query parameters; optional unless listed in `needs`. */
  readonly query?: Fields;
  readonly headers?: Fields;
  readonly needs?: readonly string[];
  /** The request body; optional if the schema allows null. */
  readonly body?: TSchema;
  readonly responses?: Readonly<Record<number, ResponseDoc>>;
}

/** `id` becomes a function name in generated clients, so it must not change once released. */
export type Operation = readonly [id: string, summary: string, details?: OperationDetails];

/** A group of related operations, keyed by `METHOD /path/:param`. */
export interface Chapter {
  readonly about: string;
  readonly operations: Readonly<Record<string, Operation>>;
}

/** An API's OpenAPI annotations. Routes not listed here are documented from their schemas and access rules. */
export interface ApiDescription {
  readonly title: string;
  readonly about: string;
  /** The prefix omitted from the paths in `chapters`. */
  readonly base: string;
  /** Maps a route to its documented path, which aliases may share; null hides a stub. Default: unchanged. */
  readonly pathOf?: (method: string, url: string) => string | null;
  readonly chapters: Readonly<Record<string, Chapter>>;
  /** Path parameter descriptions by name. */
  readonly pathParams: Readonly<Record<string, string>>;
  /** Headers of every authenticated request. */
  readonly headers?: Fields;
  readonly error: TSchema;
  /** Named component schemas. Other values are skipped, so a whole module's exports can be passed. */
  readonly named: Readonly<Record<string, unknown>>;
}

export const Text = Type.String();
export const Integer = Type.Integer();
export const Flag = Type.Boolean();
export const Texts = Type.Array(Text);
export const AnyObject = Type.Record(Type.String(), Type.Unknown());

export function orNull(schema: TSchema): TSchema {
  return Type.Union([schema, Type.Null()]);
}

export function described(schema: TSchema, description: string): TSchema {
  return { ...schema, description };
}

export function object(required: Fields, optional: Fields = {}): TSchema {
  return { type: "object", required: Object.keys(required), properties: { ...required, ...optional } };
}

/** Gives each of the space-separated field names the same schema. */
export function each(names: string, schema: TSchema): Fields {
  return Object.fromEntries(names.split(" ").map((name) => [name, schema]));
}

export function returns(body: TSchema, more: OperationDetails = {}): OperationDetails {
  return { ...more, responses: { 200: { body }, ...more.responses } };
}
