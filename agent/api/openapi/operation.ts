import { Type, type Static, type TSchema, type TUnsafe } from "typebox";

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

/** Documentation that extends or overrides a route's schema. It never validates or filters anything. */
export interface OperationDetails {
  /** A longer explanation of the route, in CommonMark: paragraphs, lists and code spans. */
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

export interface Operation extends OperationDetails {
  /** The OpenAPI operation id. It names a function in generated clients, so it must not change once released. */
  readonly id: string;
  readonly summary: string;
  /** The documentation chapter that lists this route: one of the `chapters` of the API's description. */
  readonly chapter: string;
}

export const NO_CONTENT: OperationDetails = { responses: { 204: {} } };

export function returns(body: TSchema, more: OperationDetails = {}): OperationDetails {
  return { ...more, responses: { 200: { body }, ...more.responses } };
}

export function returnsText(media: string): OperationDetails {
  return { responses: { 200: { media, body: Text } } };
}

export const Text = Type.String();
export const Integer = Type.Integer();
export const Flag = Type.Boolean();
export const Texts = Type.Array(Text);
export const AnyObject = Type.Record(Type.String(), Type.Unknown());

export function orNull<S extends TSchema>(schema: S) {
  return Type.Union([schema, Type.Null()]);
}

export function described<S extends TSchema>(schema: S, description: string): S {
  return { ...schema, description };
}

type DeepReadonly<T> = T extends object ? { readonly [K in keyof T]: DeepReadonly<T[K]> } : T;
type ValuesOf<F extends Fields> = { readonly [K in keyof F]: DeepReadonly<Static<F[K]>> };
type Words<T extends string> = T extends `${infer First} ${infer Rest}` ? First | Words<Rest> : T;

/** A response with at least the documented fields. Emulated APIs add constant ones that their clients expect. */
export type Documented<S extends TSchema> = Static<S> & Readonly<Record<string, unknown>>;

export function object<R extends Fields, O extends Fields = {}>(required: R, optional?: O) {
  const schema: TSchema = {
    type: "object",
    required: Object.keys(required),
    properties: { ...required, ...optional },
  };
  return schema as TUnsafe<ValuesOf<R> & Partial<ValuesOf<O>>>;
}

/** Builds an object schema whose fields are all optional. */
export function partial<O extends Fields>(fields: O) {
  return object({}, fields);
}

/** Gives each of the space-separated field names the same schema. */
export function each<Names extends string, S extends TSchema>(names: Names, schema: S) {
  return Object.fromEntries(names.split(" ").map((name) => [name, schema])) as Record<Words<Names>, S>;
}
