import type { ApiDescription } from "#agent/api/openapi/api-description-types.ts";
import * as audit from "#shared/contract/audit.ts";
import * as authority from "#shared/contract/certificate-authority.ts";
import * as dashboard from "#shared/contract/dashboard.ts";
import * as databases from "#shared/contract/databases.ts";
import * as instances from "#shared/contract/instances.ts";
import * as issues from "#shared/contract/issues-and-diagnostics.ts";
import * as jobs from "#shared/contract/jobs.ts";
import * as loginTokens from "#shared/contract/login-tokens.ts";
import * as native from "#shared/contract/native-api.ts";
import * as networks from "#shared/contract/networks.ts";
import * as revocation from "#shared/contract/user-revocation.ts";
import * as services from "#shared/contract/services.ts";
import { Image, Secret } from "#shared/contract/images-and-secrets.ts";
import { TagChange, TagList } from "#shared/contract/tags.ts";
import { User } from "#shared/contract/users.ts";
import * as workloads from "#shared/contract/workloads.ts";

const { NativeError, CLUSTER_SETTINGS: _fields, ...contract } = native;

export const NATIVE: ApiDescription = {
  title: "muster's native API",
  about: `muster's own API: hosts, settings, databases, images, secrets, instances, scaling groups, networks, users, services, jobs and backups.

Fields that end in \`_ms\` are in milliseconds, and timestamps count from the Unix epoch. Sizes are in bytes, or in MiB if the field ends in \`_mb\`. Unknown values are null. In a request body, null is treated as omitted unless the field defines a meaning for it. A request with an unknown field in its body or query is refused.

In an error response, \`error.code\` is a stable name such as \`member_not_found\` or \`quorum_lost\`, \`error.facts\` contains the details, and \`error.message\` is human-readable.`,
  base: "/muster/v1",
  error: NativeError,
  named: {
    ...contract,
    ...audit,
    ...authority,
    ...dashboard,
    ...databases,
    ...instances,
    ...issues,
    ...jobs,
    ...loginTokens,
    ...networks,
    ...revocation,
    ...services,
    Image,
    Secret,
    TagChange,
    TagList,
    ...workloads,
    User,
  },
  pathParams: {
    name: "Name, peer ID, UUID or uid of a host.",
    id: "ID of the object, as returned when listing.",
    set: "Name of a database, or UUID of its replica set.",
    node: "UUID of one replica of a database, or the database's name.",
    instance: "Name or UUID of an instance.",
    session: "The session ID returned when the console was opened.",
  },
  chapters: {
    Agent: "The agent that receives the request.",
    Settings: "Agent settings for the cluster, host groups and single hosts.",
    Diagnostics: "Issues, suggested fixes, events and logs. These operations work without quorum.",
    Cluster: "The cluster as a whole. It is created and joined through the Redis Enterprise API.",
    Hosts:
      "The `members` paths show the registry's record of each host. The `hosts` paths show what each host reports about itself.",
    Access: "Authentication and access control.",
    Jobs: "Background jobs started through any API.",
    Databases: "Replica sets of Redis, Valkey or Tarantool, and their backups.",
    Services: "Programs that hosts monitor, and their service groups.",
    Dashboard: "Additional operations that the dashboard uses. They work without quorum.",
    Instances:
      "Programs, containers and VMs, with their resource usage and consoles. Console data is base64-encoded.",
    Networks: "The subnets that instances get addresses from.",
    "Scaling groups": "Groups of identical instances. The Senlin API calls them clusters.",
    Volumes: "The file systems in which containers keep their data.",
    Tasks: "Commands that run on a schedule or on request, and their runs.",
    "Certificates of sites": "The certificates with which load balancers serve HTTPS.",
    "Images and secrets": "What instances run, and the passwords and keys that they get.",
    Manifest: "The whole cluster as one document, for `muster apply` and `muster export`.",
  },
};
