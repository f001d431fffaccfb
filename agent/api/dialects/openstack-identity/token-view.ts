import { Type } from "typebox";

import { each, Flag, object, Text, Texts, type Documented } from "#agent/api/openapi/operation.ts";
import type { Principal } from "#agent/api/ports.ts";
import type { LoginToken } from "#shared/registry/records/login-token.ts";

const DOMAIN = { id: "default", name: "Default" };
/** Muster has no projects; every requested project maps to this one. */
const PROJECT = { id: "default", name: "default", domain: DOMAIN };
const REGION = "RegionOne";

const Named = object(each("id name", Text));
export const Catalog = Type.Array(
  object({
    ...each("id type name", Text),
    endpoints: Type.Array(object(each("id interface region url", Text))),
  }),
);
export const TokenView = object(
  {
    methods: Texts,
    user: Named,
    project: Named,
    roles: Type.Array(Named),
    ...each("issued_at expires_at", Text),
  },
  { catalog: Catalog },
);
export const ProjectView = object({ ...each("id name domain_id", Text), enabled: Flag });

/** Formats a token for its owner. `baseUrl` is this agent's URL as the client sees it; null omits the catalog. */
export function toToken(
  { createdAt, expiresAt }: Pick<LoginToken, "createdAt" | "expiresAt">,
  { name, role }: Principal,
  baseUrl: string | null,
): object {
  const roleName = { admin: "admin", operator: "member", deployer: "deployer", viewer: "reader" }[role];
  return {
    methods: ["password"],
    user: { id: name, name, domain: DOMAIN, password_expires_at: null },
    project: PROJECT,
    is_domain: false,
    roles: [{ id: roleName, name: roleName }],
    issued_at: timeOf(createdAt),
    expires_at: timeOf(expiresAt),
    ...(baseUrl === null ? {} : { catalog: catalogAt(baseUrl) }),
  };
}

export function toProject(baseUrl: string): Readonly<Record<string, unknown>> {
  const { id, name, domain } = PROJECT;
  return {
    id,
    name,
    domain_id: domain.id,
    parent_id: domain.id,
    description: "",
    enabled: true,
    is_domain: false,
    tags: [],
    options: {},
    links: { self: `${baseUrl}/v3/projects/${id}` },
  } satisfies Documented<typeof ProjectView>;
}

export function catalogAt(baseUrl: string) {
  return [
    service("clustering", "senlin", `${baseUrl}/clustering`),
    service("volumev3", "cinder", `${baseUrl}/volume/v3`),
    service("identity", "keystone", `${baseUrl}/v3`),
  ];
}

function service(type: string, name: string, url: string) {
  const endpoint = { id: type, interface: "public", region: REGION, region_id: REGION, url };
  return { id: type, type, name, endpoints: [endpoint] };
}

/** Formats a time as `2026-01-31T12:00:00.000000Z`. */
function timeOf(at: number): string {
  return new Date(at).toISOString().replace("Z", "000Z");
}
