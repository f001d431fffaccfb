import type { FastifyRequest } from "fastify";

import type { Queries } from "#agent/api/ports.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { GROUP_NAME_CHARS_MAX, INSTANCE_NAME_CHARS_MAX } from "#shared/registry/limits.ts";
import { findGroup } from "#shared/registry/queries/host-groups.ts";
import type { HostGroup } from "#shared/registry/records/host-group.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { badRequest } from "./errors.ts";

/** Finds a node by name, UUID or unambiguous leading labels (`node1` for `node1.example.com`), ignoring case. */
export function findNode({ registry }: Pick<Queries, "registry">, text: string): Member | undefined {
  const desired = text.toLowerCase();
  const members = [...registry.members.values()];
  const exact = members.find(({ name, uuid }) => name.toLowerCase() === desired || uuid === desired);
  if (exact !== undefined) return exact;
  const [first, ...others] = members.filter(({ name }) => name.toLowerCase().startsWith(`${desired}.`));
  return others.length === 0 ? first : undefined;
}

export function requireNode(queries: Pick<Queries, "registry">, text: string): Member {
  const found = findNode(queries, text);
  if (found === undefined) throw new AppError("not_found", { what: `the node ${text}` });
  return found;
}

export function requireGroup(queries: Pick<Queries, "registry">, text: string): HostGroup {
  const found = findGroup(queries, text);
  if (found === undefined) throw new AppError("not_found", { what: `the node group ${text}` });
  return found;
}

/** Resource names must be usable in URL paths. Ganeti accepts any name but then cannot route to it. */
const NAME = /^[\w.-]+$/;

export function requireName(what: "group" | "network" | "instance", text: unknown): string {
  const maxLength = what === "instance" ? INSTANCE_NAME_CHARS_MAX : GROUP_NAME_CHARS_MAX;
  if (typeof text === "string" && NAME.test(text) && text.length <= maxLength) return text;
  const rule = `must be at most ${maxLength} characters and contain only letters, digits, '_', '-' and '.'`;
  throw badRequest("name", `The name of ${what === "instance" ? "an" : "a"} ${what} ${rule}`);
}

export function nodeNameIn({ params }: Pick<FastifyRequest, "params">): string {
  return (params as { readonly node: string }).node;
}
