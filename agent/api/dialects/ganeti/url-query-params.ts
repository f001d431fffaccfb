import type { FastifyRequest } from "fastify";

import { badRequest } from "./errors.ts";

export function queryValues({ query }: FastifyRequest, name: string): readonly string[] {
  const value = (query as Readonly<Record<string, string | readonly string[] | undefined>>)[name];
  if (value === undefined) return [];
  return typeof value === "string" ? [value] : value;
}

/** Returns a query parameter, or undefined if it is missing or empty (as from an unfilled template). */
export function queryValue(request: FastifyRequest, name: string): string | undefined {
  const [value] = queryValues(request, name);
  return value === "" ? undefined : value;
}

export function splitCommaList(text: string): readonly string[] {
  return text.split(",").map((part) => part.trim());
}

/** Parses a boolean query parameter as Ganeti does: any integer is valid, words are rejected. */
export function queryFlag(request: FastifyRequest, name: string): boolean {
  const text = queryValue(request, name) ?? "0";
  if (!/^\s*[+-]?\d+\s*$/.test(text)) throw badRequest(name, `Invalid value for the '${name}' parameter`);
  return Number(text) !== 0;
}

/** Returns a flag as an opcode parameter, or no parameter if the query lacks it. */
export function optionalFlag(request: FastifyRequest, name: string): Record<string, boolean> {
  return queryValue(request, name) === undefined ? {} : { [name]: queryFlag(request, name) };
}
