import type { Principal } from "#agent/api/ports.ts";
import type { LoginToken } from "#shared/registry/records/login-token.ts";

const DOMAIN = { id: "default", name: "Default" };
/** There are no projects; whichever is asked for, it is this one. */
const PROJECT = { id: "default", name: "default", domain: DOMAIN };
const REGION = "RegionOne";

/** A token as its owner sees it. `base`: this agent's URL, as the caller has it. */
export function toToken(
  { createdAt, expiresAt }: Pick<LoginToken, "createdAt" | "expiresAt">,
  { name, role }: Principal,
  base: string | null,
): object {
  const called = { admin: "admin", operator: "member", viewer: "reader" }[role];
  return {
    methods: ["password"],
    user: { id: name, name, domain: DOMAIN, password_expires_at: null },
    project: PROJECT,
    is_domain: false,
    roles: [{ id: called, name: called }],
    issued_at: timeOf(createdAt),
    expires_at: timeOf(expiresAt),
    ...(base === null ? {} : { catalog: catalogAt(base) }),
  };
}

/** The one project, as lists have it. `base`: this agent's URL. */
export function toProject(base: string): Readonly<Record<string, unknown>> {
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
    links: { self: `${base}/v3/projects/${id}` },
  };
}

/** Where the services are: at the agent that was asked. */
export function catalogAt(base: string): object[] {
  return [
    service("clustering", "senlin", `${base}/clustering`),
    service("volumev3", "cinder", `${base}/volume/v3`),
    service("identity", "keystone", `${base}/v3`),
  ];
}

function service(type: string, name: string, url: string): object {
  const endpoint = { id: type, interface: "public", region: REGION, region_id: REGION, url };
  return { id: type, type, name, endpoints: [endpoint] };
}

/** `2026-01-31T12:00:00.000000Z` */
function timeOf(at: number): string {
  return new Date(at).toISOString().replace("Z", "000Z");
}
