import { Type, type Static } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { certificatesIn } from "#agent/lib/pem-certificates.ts";
import { passwordMinLengthOf } from "#shared/cluster/bootstrap/validate-credential-format.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { CERTIFICATE_CHARS_MAX, DNS_SUFFIXES_MAX, PASSWORD_MIN_LENGTH_MAX } from "#shared/registry/limits.ts";
import { isoSeconds } from "#shared/lib/time.ts";
import { RULES, type CommandOf } from "#shared/registry/command-catalog.ts";
import type { ClusterInfo } from "#shared/registry/records/cluster.ts";
import { checkRulesLevel } from "#shared/registry/rules-level-requirements.ts";

import { NotAcceptable } from "./errors.ts";
import { READ_CLUSTER, WRITE, defineRoutes } from "./route-access.ts";
import { SECURITY_FIELDS, refuseUnsupported } from "./security-settings.ts";
import { DnsSuffixBody } from "./bootstrap-schemas.ts";
import { omitUnset, toDnsSuffix } from "./bootstrap-request.ts";

export const ClusterView = Type.Object({
  name: Type.String(),
  created_time: Type.String(),
  rack_aware: Type.Boolean(),
  /** This agent's API ports; omitted for a scheme that it does not serve. */
  cnm_https_port: Type.Optional(Type.Integer()),
  cnm_http_port: Type.Optional(Type.Integer()),
  mtls_trusted_ca: Type.String(),
  dns_suffixes: Type.Array(DnsSuffixBody),
  password_min_length: Type.Integer(),
  email_alerts: Type.Boolean(),
  /** Muster extension: a counter that starts at 1 and rises with each recovery, and the last recovery time. */
  incarnation: Type.Integer(),
  recovered_time: Type.Optional(Type.String()),
});

/** Changeable cluster settings, plus unsupported ones that are checked. Other fields are ignored. */
const ClusterBody = Type.Partial(
  Type.Object({
    name: Type.String(),
    rack_aware: Type.Boolean(),
    mtls_trusted_ca: Type.String({ maxLength: CERTIFICATE_CHARS_MAX }),
    dns_suffixes: Type.Array(DnsSuffixBody, { maxItems: DNS_SUFFIXES_MAX }),
    password_min_length: Type.Integer({ minimum: 1, maximum: PASSWORD_MIN_LENGTH_MAX }),
    ...SECURITY_FIELDS,
  }),
);

export const DryRunQuery = Type.Object({
  dry_run: Type.Optional(Type.Enum(["", "true", "1", "false", "0"])),
});

export const DRY_RUN_NOTE = "With `dry_run`, the request is validated but not applied.";

export const clusterRoutes = defineRoutes("Cluster", (route, { commands, queries }) => {
  route("GET /v1/cluster", READ_CLUSTER, { response: { 200: ClusterView } })
    .describe("getCluster", "Get cluster settings")
    .handle(async () => toCluster(queries, clusterOf(queries)));

  const schema = { body: ClusterBody, querystring: DryRunQuery, response: { 200: ClusterView } };
  route("PUT /v1/cluster", WRITE, schema)
    .describe("changeCluster", "Change the specified cluster settings")
    .about(DRY_RUN_NOTE)
    .handle(async (request) => {
      const command = toCommand(clusterOf(queries), request.body);
      const context = writeContext(request);
      if (hasDryRunFlag(request.query)) return toCluster(queries, previewCommand(queries, command));
      await commands.submit(command, context);
      return toCluster(queries, clusterOf(queries));
    });
});

export function hasDryRunFlag({ dry_run = "false" }: Static<typeof DryRunQuery>): boolean {
  return dry_run !== "false" && dry_run !== "0";
}

export function clusterOf({ registry: { cluster } }: Queries): ClusterInfo {
  if (cluster === null) throw new AppError("not_in_cluster", {});
  return cluster;
}

function toCommand(cluster: ClusterInfo, body: Static<typeof ClusterBody>): CommandOf<"cluster.configure"> {
  const { name, rack_aware, mtls_trusted_ca, dns_suffixes, password_min_length } = body;
  refuseUnsupported(body);
  if (name !== undefined && name !== cluster.name) {
    throw new NotAcceptable("cluster_name_fixed", {
      field: "name",
      rule: `cannot be changed from ${cluster.name}: agent certificates and tokens depend on the cluster name`,
    });
  }
  if (mtls_trusted_ca !== undefined && mtls_trusted_ca !== "" && !isCertificates(mtls_trusted_ca)) {
    throw new NotAcceptable("invalid_certificate", {
      field: "mtls_trusted_ca",
      rule: "must be one or more certificates in PEM, or empty to trust none",
    });
  }
  return {
    type: "cluster.configure",
    ...(rack_aware === undefined ? {} : { rack_aware }),
    ...(mtls_trusted_ca === undefined ? {} : { trusted_ca: mtls_trusted_ca }),
    ...(dns_suffixes === undefined ? {} : { dns_suffixes: dns_suffixes.map(toDnsSuffix) }),
    ...(password_min_length === undefined ? {} : { password_min_length }),
  };
}

const PEM = /^\s*(-----BEGIN CERTIFICATE-----\s+(?:[A-Za-z0-9+/=]+\s+)+-----END CERTIFICATE-----\s*)+$/;

/** Returns whether the text holds only complete PEM certificates (RFC 7468, section 5). */
function isCertificates(text: string): boolean {
  return PEM.test(text) && certificatesIn(text).length > 0;
}

/** Returns the cluster record that the command would produce, for `?dry_run`. Throws the reducer's error. */
function previewCommand(queries: Queries, command: CommandOf<"cluster.configure">): ClusterInfo {
  // A shallow copy suffices: the reducer replaces the cluster record instead of mutating it.
  const scratch = { ...queries.registry };
  const { index, at } = scratch;
  const early = checkRulesLevel(scratch, command, at);
  if (early !== null) throw AppError.of(early);
  const outcome = RULES["cluster.configure"].reduce(scratch, command, { index, at, by: "agent" });
  if (!outcome.ok) throw AppError.of(outcome.refusal);
  return scratch.cluster ?? clusterOf(queries);
}

function toCluster({ agent }: Queries, cluster: ClusterInfo): Static<typeof ClusterView> {
  const port = (scheme: "http" | "https") =>
    portOf(agent.apiUrls.find((url) => url.startsWith(`${scheme}://`)));
  return {
    name: cluster.name,
    created_time: isoSeconds(cluster.createdAt),
    rack_aware: cluster.rackAware,
    ...omitUnset({ cnm_https_port: port("https"), cnm_http_port: port("http") }),
    mtls_trusted_ca: cluster.trustedCa,
    dns_suffixes: [...cluster.dnsSuffixes],
    password_min_length: passwordMinLengthOf(cluster.passwordMinLength),
    email_alerts: false,
    incarnation: cluster.incarnation,
    ...(cluster.recoveredAt === null ? {} : { recovered_time: isoSeconds(cluster.recoveredAt) }),
  };
}

function portOf(url: string | undefined): number | undefined {
  const digits = /:(\d+)$/.exec(url ?? "")?.[1];
  return digits === undefined ? undefined : Number(digits);
}
