import type { TSchema } from "typebox";

import type { Fields } from "./operation.ts";

/** The API-wide parts of an OpenAPI document. Each route describes its own operation. */
export interface ApiDescription {
  readonly title: string;
  readonly about: string;
  /** The path prefix omitted when deriving OpenAPI operation ids for routes without a description. */
  readonly base: string;
  /** Maps a route to its documented path, which aliases may share; null hides a stub. Default: unchanged. */
  readonly pathOf?: (method: string, url: string) => string | null;
  /** The introduction to each chapter of the API documentation, by name, in display order. */
  readonly chapters: Readonly<Record<string, string>>;
  /** Path parameter descriptions by name. */
  readonly pathParams: Readonly<Record<string, string>>;
  /** Headers of every authenticated request. */
  readonly headers?: Fields;
  readonly error: TSchema;
  /** Named component schemas. Other values are skipped, so a whole module's exports can be passed. */
  readonly named: Readonly<Record<string, unknown>>;
}
