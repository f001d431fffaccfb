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
import * as revocation from "#shared/contract/user-revocation.ts";
import * as services from "#shared/contract/services.ts";

const { NativeError, ...contract } = native;

export const NATIVE: ApiDescription = {
  title: "muster's native API",
  about: `muster's own API: hosts, databases, services, jobs and backups. Instances are made through the Ganeti API, users through the Redis Enterprise API.

Fields that end in \`_ms\` are milliseconds, points in time since the epoch; sizes are bytes. What cannot be known is null. In a body, null counts as left out where it has no meaning of its own.

In a refusal, \`error.code\` is a stable name such as \`member_not_found\` or \`quorum_lost\`, \`error.facts\` has its data, and \`error.message\` is for people.`,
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
    ...revocation,
    ...services,
  },
  pathParams: {
    name: "Name, peer id, uuid or uid of a host.",
    id: "Its id, as the list has it.",
    set: "Name of a database, or uuid of its replica set.",
    node: "Uuid of one copy of a database, or the database's name.",
    instance: "Name or uuid of an instance.",
    session: "As it was answered when the console was opened.",
  },
  chapters: {
    Agent: "The agent that is asked.",
    Troubles: "What is wrong, and what to do. None of it needs a majority.",
    Cluster: "The cluster as a whole. It is created and joined through the Redis Enterprise API.",
    Hosts: "Members are what the registry holds of hosts; hosts are what they say of themselves.",
    Access: "Who gets in.",
    Jobs: "Work of all APIs that continues in the background.",
    Databases: "Replica sets of Redis, Valkey or Tarantool, and their backups.",
    Services: "Programs that hosts watch, and the clusters that they form.",
    Dashboard: "What the dashboard needs beside the rest. None of it needs a majority.",
    Instances:
      "What instances use, and their consoles, through any agent. The data of consoles is in base64.",
  },
};
