import { Type } from "typebox";

import {
  AnyObject,
  object,
  Text,
  described,
  type ApiDescription,
} from "#agent/api/openapi/api-description.ts";
import * as audit from "#shared/contract/audit.ts";
import * as authority from "#shared/contract/certificate-authority.ts";
import * as dashboard from "#shared/contract/dashboard.ts";
import * as databases from "#shared/contract/databases.ts";
import * as instances from "#shared/contract/instances.ts";
import * as issues from "#shared/contract/issues.ts";
import * as jobs from "#shared/contract/jobs.ts";
import * as loginTokens from "#shared/contract/login-tokens.ts";
import * as native from "#shared/contract/native.ts";
import * as revocation from "#shared/contract/revocation.ts";
import * as services from "#shared/contract/services.ts";
import { AUDIT_ENTRIES_MAX } from "#shared/registry/limits.ts";

const { NativeError, ...contract } = native;
const JOB = "The answer names a job: read `GET /muster/v1/jobs/{id}` until it has ended.";
const GROUP = { pathParams: { name: "Name or uuid of a node group." } };
const USER = { pathParams: { name: "Name of a user." } };
const SERVICE = { pathParams: { name: "Name of a service of this host." } };
const DONE = { responses: { 204: {} } };
const force = (what: string) => ({ query: { force: described(Type.Boolean(), what) } });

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
    Agent: {
      about: "The agent that is asked.",
      operations: {
        "GET /health/live": ["checkLive", "Whether the process answers"],
        "GET /health/ready": [
          "checkReady",
          "Whether to send requests to this agent",
          {
            query: {
              writes: described(Type.Boolean(), "Ready only while writes can succeed."),
              max_age: described(Text, "Ready only while its copy is no older than this, such as `10s`."),
            },
            responses: { 503: { means: "Not ready; `reason` says why.", body: native.Health } },
          },
        ],
        "GET /status": [
          "getStatus",
          "How this agent and its cluster are",
          {
            about:
              "`registry.quorum` says whether writes can succeed, `registry.missing` which voters do not answer.",
          },
        ],
        "GET /mesh": ["getMeshContact", "This agent's identity and addresses on the mesh"],
        "GET /metrics": [
          "getMetrics",
          "Metrics for Prometheus",
          { responses: { 200: { media: "text/plain", body: Text } } },
        ],
        "GET /events": [
          "streamEvents",
          "Follow the changes of the registry",
          {
            about: `Server-Sent Events, each with JSON as its data:

- \`start\` \`{index}\`: changes after this index follow.
- \`changes\` \`{index, at_ms, changes: [{topic, op, id}]}\`: what one entry of the log changed; \`op\` is \`set\` or \`delete\`.
- \`reset\` \`{index}\`: earlier changes cannot be told. Read everything anew with this \`min_index\`.`,
            query: { from: described(Text, "An index or the id of an event. Default: now.") },
            responses: { 200: { media: "text/event-stream", body: Text } },
          },
        ],
        "GET /backup": [
          "getBackup",
          "Download a backup of the registry",
          {
            about: "It holds password verifiers: keep it secret.",
            responses: {
              200: {
                media: "application/octet-stream",
                body: Type.String({ format: "binary" }),
                headers: {
                  "Content-Disposition": "Names the file.",
                  "Repr-Digest": "Its SHA-256 (RFC 9530).",
                },
              },
            },
          },
        ],
        "GET /openapi": [
          "getApiPage",
          "This API's page for people",
          { responses: { 200: { media: "text/html", body: Text } } },
        ],
        "GET /openapi/:api": [
          "getApiDocument",
          "The OpenAPI document of an API",
          {
            pathParams: {
              api: "`native.json`, `redis.json`, `orchestrator.json`, `ganeti.json`, `senlin.json` or `cinder.json`. Without `.json` the answer is a page of HTML.",
            },
            responses: { 200: { body: AnyObject } },
          },
        ],
      },
    },
    Troubles: {
      about: "What is wrong, and what to do. None of it needs a majority.",
      operations: {
        "GET /issues": [
          "listIssues",
          "List what is wrong, causes before their effects",
          {
            about:
              "`kind` and `subject` tell one issue from all others. `command` mends it, typed on the host `run_on`, or on any. `action`, where there is one, lists the calls that do the same.",
          },
        ],
        "GET /overview": ["getOverview", "The issues, and how each host is"],
        "GET /doctor": [
          "examineHost",
          "Measure the asked host and its ways to others; `remedy` is null where all is well",
        ],
        "GET /logs/:name": [
          "readLog",
          "What a database, an instance or an agent has printed",
          {
            about:
              "The last `lines`; with the `cursor` of an answer, what has come since. `host` chooses a copy. A host is meant where no program has the name, or with `kind=agent`.",
            pathParams: { name: "Name or uuid of a database, an instance or a host." },
          },
        ],
        "GET /events/recent": [
          "listRecentEvents",
          "The newest changes of the registry, or those after the index `after`",
        ],
      },
    },
    Cluster: {
      about: "The cluster as a whole. It is created and joined through the Redis Enterprise API.",
      operations: {
        "GET /cluster": ["getCluster", "Name, id and settings of the cluster"],
        "PATCH /cluster": ["changeCluster", "Change the settings that are passed"],
        "POST /cluster/yield": [
          "yieldCluster",
          "End a split in favour of the other side",
          { about: "Where the cluster lives twice, all hosts on this side write a backup and leave." },
        ],
        "POST /leader": [
          "transferLeadership",
          "Hand leadership to another voter",
          { about: "To the host `to`, or to the best suited one. Answered once it leads." },
        ],
        "POST /leave": [
          "leaveCluster",
          "Take the asked host out of its cluster",
          force("Also as its last member, which ends the cluster."),
        ],
      },
    },
    Hosts: {
      about: "Members are what the registry holds of hosts; hosts are what they say of themselves.",
      operations: {
        "GET /members": ["listMembers", "List members with role and liveness"],
        "PATCH /members/:name": ["changeMember", "Put a host into a node group, or with null into none"],
        "DELETE /members/:name": [
          "removeMember",
          "Remove a host for good",
          { ...DONE, ...force("Also one that is alive, or alone has disks of instances.") },
        ],
        "GET /hosts": ["listHosts", "List hosts with their hardware in brief"],
        "GET /hosts/:name": ["getHost", "All facts of one host"],
        "GET /groups": ["listGroups", "List node groups"],
        "POST /groups": ["createGroup", "Create a node group"],
        "PATCH /groups/:name": ["changeGroup", "Change a node group; `tags` is replaced as a whole", GROUP],
        "DELETE /groups/:name": ["deleteGroup", "Delete a node group without members", GROUP],
      },
    },
    Access: {
      about: "Who gets in.",
      operations: {
        "POST /tokens": [
          "createJoinToken",
          "Make a token with which one host may join",
          { about: "Its text is shown only here. It lasts a day unless `ttl_s` says otherwise." },
        ],
        "GET /tokens": ["listJoinTokens", "List join tokens and what became of them"],
        "DELETE /tokens/:id": ["revokeJoinToken", "Revoke a join token"],
        "POST /login-tokens": [
          "createLoginToken",
          "Make a token with which a script logs in as you",
          {
            about:
              "It takes your password, not another token. The token has your role, and ends with your password.",
          },
        ],
        "GET /login-tokens": [
          "listLoginTokens",
          "List your valid login tokens; for administrators, everybody's",
        ],
        "DELETE /login-tokens/:id": ["revokeLoginToken", "Revoke a login token"],
        "GET /authority": [
          "getAuthority",
          "The certificate of the authority that issues those of the agents",
        ],
        "PUT /authority": [
          "replaceAuthority",
          "Replace the authority",
          { about: "By the one that is given, or by a new one. All agents show certificates of it at once." },
        ],
        "PATCH /authority": [
          "extendAuthority",
          "Have it replace the certificates that older agents have made",
        ],
        "GET /audit": [
          "listAudit",
          "Who changed what, the oldest first",
          { about: `The cluster keeps the newest ${AUDIT_ENTRIES_MAX} changes.` },
        ],
        "GET /users/:name/made": [
          "listMadeByUser",
          "What a user, and those they let in, made since a time",
          USER,
        ],
        "POST /users/:name/revoke": [
          "revokeUser",
          "Take back what was made with a stolen password, and set another",
          USER,
        ],
      },
    },
    Jobs: {
      about: "Work of all APIs that continues in the background.",
      operations: {
        "GET /jobs": ["listJobs", "List jobs under way and the newest ended ones"],
        "GET /jobs/:id": [
          "getJob",
          "One job with its operations, log and times",
          {
            about:
              "It has ended when `status` is `success`, `error` or `canceled`. To wait for its next change, pass its `index` as `index`.",
          },
        ],
        "DELETE /jobs/:id": ["cancelJob", "Cancel a job"],
      },
    },
    Databases: {
      about: "Replica sets of Redis, Valkey or Tarantool, and their backups.",
      operations: {
        "GET /databases": ["listDatabases", "List the copies of all databases"],
        "POST /databases": [
          "createDatabase",
          "Create a database on hosts that the cluster chooses",
          { about: `\`from\` names a backup, or a database whose newest backup it starts with. ${JOB}` },
        ],
        "GET /databases/sets/:set": ["getDatabase", "How a database is, and how applications reach it"],
        "PATCH /databases/sets/:set": [
          "changeDatabase",
          "Change a database while it serves",
          { about: `An option that is null gets its default again. ${JOB}` },
        ],
        "DELETE /databases/sets/:set": [
          "deleteDatabase",
          "Delete a database",
          {
            about: JOB,
            query: { backup: described(Type.Boolean(), "Whether to back it up first. Default: true.") },
          },
        ],
        "POST /databases/sets/:set/scale": ["scaleDatabase", "Change the number of copies", { about: JOB }],
        "POST /databases/sets/:set/switch": [
          "switchDatabase",
          "Let another copy take the writes",
          {
            about: `That of the host \`to\`, or the best one. With \`force\` it goes on with what it has, and what it lacks is lost. ${JOB}`,
          },
        ],
        "POST /databases/sets/:set/upgrade": [
          "upgradeDatabase",
          "Restart the copies one by one with the installed program",
          { about: JOB },
        ],
        "GET /databases/backups": ["listDatabaseBackups", "List backups, the newest first"],
        "POST /databases/:node/backup": ["backUpDatabase", "Back a database up now", { about: JOB }],
        "POST /databases/:node/restore": [
          "restoreDatabase",
          "Give a database the data of a backup",
          { about: JOB },
        ],
        "POST /databases/:node/renew": [
          "renewDatabaseCopy",
          "Make one copy anew from its master",
          { about: JOB },
        ],
      },
    },
    Services: {
      about: "Programs that hosts watch, and the clusters that they form.",
      operations: {
        "GET /services": ["listServices", "List the services of all hosts"],
        "GET /service-clusters": ["listServiceClusters", "List clusters of services"],
        "PATCH /service-clusters/:id": [
          "changeServiceCluster",
          "Take a cluster of services out of use, or back into it",
        ],
        "GET /local/services": ["listLocalServices", "List what the asked host watches"],
        "PUT /local/services/:name": [
          "registerService",
          "Have the asked host watch a service",
          {
            ...SERVICE,
            about: "The body is what an entry of the setting `services` is.",
            body: object(
              {},
              {
                binary: described(Text, "What the service is."),
                cluster: described(Text, "The cluster that it belongs to."),
                backend: Text,
                check: described(
                  AnyObject,
                  'How it is looked at, such as `{"http": "http://127.0.0.1/health"}`.',
                ),
                interval_s: Type.Number(),
              },
            ),
          },
        ],
        "PUT /local/services/:name/heartbeat": [
          "sendHeartbeat",
          "Say how a service is; without a body, well",
          SERVICE,
        ],
        "DELETE /local/services/:name": ["unregisterService", "Stop watching a registered service", SERVICE],
      },
    },
    Dashboard: {
      about: "What the dashboard needs beside the rest. None of it needs a majority.",
      operations: {
        "GET /dashboard": [
          "getDashboard",
          "The dashboard's page, which browsers also get for `/`",
          { responses: { 200: { media: "text/html", body: Text } } },
        ],
        "GET /dashboard/:file": [
          "getDashboardFile",
          "A script, style sheet or icon of that page",
          { pathParams: { file: "As the page names it." }, responses: { 200: { media: "*/*", body: Text } } },
        ],
        "POST /session": [
          "logIn",
          "Log a browser in at the asked agent",
          {
            about:
              "It sets a cookie, which stands for the password in every API when `token` comes with it. The session ends after 12 hours, with the password, and when the agent stops.",
          },
        ],
        "GET /session": ["getSession", "Who is logged in; before there is a cluster, nobody"],
        "DELETE /session": ["logOut", "End the session"],
        "GET /live": [
          "streamPictures",
          "Follow hosts, majority and issues",
          {
            about: `Server-Sent Events, each with JSON as its data:

- \`stream\` \`{id}\`: at first, for \`PUT live/{id}\`.
- \`picture\` \`{cluster, host, user, leader, quorum, voters, hosts, issues, more}\`: at first, and whenever it has changed.
- \`answer\` \`{url, status, body}\`: what a GET of a watched path gives; at first, and whenever it has changed.
- \`picture_patch\` \`{patch}\`, \`answer_patch\` \`{url, patch}\`: in place of those two, where that is shorter.
- \`unwatched\` \`{url}\`: no patch of it will follow.
- \`changed\` \`{topics}\`: these parts of the registry have changed.
- \`beat\` \`{}\`: every five seconds.

A patch is \`{is}\`, the new value; \`{at}\`, pairs of an object's key and its patch; or \`{from, to, at, add}\`: that slice of a list or text, with \`at\` by index, and \`add\` after it. The stream ends with its login, and when the user's role changes.`,
            responses: { 200: { media: "text/event-stream", body: Text } },
          },
        ],
        "PUT /live/:id": [
          "watchPaths",
          "Say which answers a stream of the same login is to tell",
          {
            about:
              "Up to 64 paths, of those that the dashboard shows and that change without the registry: hosts, curves, databases, instances, usage, services, status and logs. Each is answered as a GET by the stream's user would be.",
            pathParams: { id: "Of the event `stream`." },
          },
        ],
        "GET /hosts/:name/curves": [
          "getCurves",
          "Load, memory and disk of a host by the minute, for a day or since its agent's start",
        ],
        "GET /hosts/:name/changes": ["listHostChanges", "What the asked agent has seen change in a host"],
        "GET /hosts/:name/round-trips": [
          "getRoundTrips",
          "Round trips between a host and some others; `rtt_ms[a][b]` is from `hosts[a]` to `hosts[b]`",
        ],
        "GET /elastic-clusters/:id/sizes": ["listSizes", "The sizes of an elastic cluster in the last day"],
      },
    },
    Instances: {
      about: "What instances use, and their consoles, through any agent. The data of consoles is in base64.",
      operations: {
        "GET /instances/usage": ["listUsage", "What each instance uses"],
        "GET /instances/:instance/usage": [
          "getUsage",
          "What one instance uses; without `usage`, `reason` says why",
        ],
        "POST /instances/:instance/console": [
          "openConsole",
          "Open a console",
          {
            about: "The serial port or the screen of a virtual machine; of other instances, what they print.",
          },
        ],
        "GET /consoles/:session": [
          "readConsole",
          "Read what a console has put out",
          {
            about:
              "Waits up to 15 s for data after the byte `from`; go on from `next`. A session that nobody reads ends within a minute.",
          },
        ],
        "POST /consoles/:session": ["writeConsole", "Type into a console", DONE],
        "DELETE /consoles/:session": ["closeConsole", "Close a console", DONE],
      },
    },
  },
};
