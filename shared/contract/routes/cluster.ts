import { Type } from "typebox";

import { StartedJob } from "#shared/contract/databases.ts";
import { ForceQuery } from "#shared/contract/dry-run.ts";
import { Job, JobList } from "#shared/contract/jobs.ts";
import {
  AppliedManifest,
  ExportedManifest,
  ManifestDiff,
  ManifestRequest,
} from "#shared/contract/manifest.ts";
import {
  AgentStatus,
  Cluster,
  ClusterPatch,
  Health,
  Leader,
  LeaderRequest,
  Left,
  MeshContact,
  YieldedCluster,
} from "#shared/contract/native-api.ts";
import {
  HostSettingsList,
  RollingRestart,
  SettingsChange,
  SettingsHistory,
  SettingsOutcome,
  SettingsRollback,
  StoredSettings,
} from "#shared/contract/settings.ts";
import { TagChange, TagList, TagSubject } from "#shared/contract/tags.ts";

/** Extra readiness conditions. `writes`: writes can succeed. `max_age`: maximum staleness, such as `10s`. */
const ReadinessQuery = Type.Object({
  writes: Type.Optional(Type.Boolean()),
  max_age: Type.Optional(Type.String({ maxLength: 16 })),
});
const HostsQuery = Type.Object({
  host: Type.Optional(
    Type.String({ maxLength: 253, description: "The host to show. Default: this agent's." }),
  ),
  all: Type.Optional(Type.Boolean({ description: "Show all hosts." })),
});
const ExportQuery = Type.Object({
  with_secrets: Type.Optional(Type.Boolean({ description: "Do not mask values that look like passwords." })),
  with_origin: Type.Optional(
    Type.Boolean({
      description:
        "Has no effect. Agents of 0.6.0 add `exported_from` and databases' `logins` only if it is set.",
    }),
  ),
  with_sharding: Type.Optional(
    Type.Boolean({ description: "Has no effect. Agents of 0.6.0 add `sharding` only if it is set." }),
  ),
});
const JobParams = Type.Object({ id: Type.String({ pattern: "^[1-9][0-9]{0,15}$" }) });

/** The native routes for the cluster, its settings, manifests, tags and jobs. */
export const CLUSTER_ROUTES = {
  "GET /status": { response: { 200: AgentStatus } },
  "GET /cluster": { response: { 200: Cluster } },
  "PATCH /cluster": { body: ClusterPatch, response: { 200: Cluster } },
  "POST /cluster/yield": { response: { 200: YieldedCluster } },
  "POST /leader": { body: LeaderRequest, response: { 200: Leader } },
  "POST /leave": {
    querystring: Type.Object({ force: Type.Optional(Type.Boolean()) }),
    response: { 200: Left },
  },
  "GET /health/live": { response: { 200: Health } },
  "GET /health/ready": { querystring: ReadinessQuery, response: { 200: Health, 503: Health } },
  "GET /mesh": { response: { 200: MeshContact } },
  "GET /backup": {},
  "POST /restart": { body: RollingRestart, response: { 202: StartedJob } },
  "GET /settings": { response: { 200: StoredSettings } },
  "PATCH /settings": { querystring: ForceQuery, body: SettingsChange, response: { 200: SettingsOutcome } },
  "GET /settings/effective": { querystring: HostsQuery, response: { 200: HostSettingsList } },
  "GET /settings/history": { response: { 200: SettingsHistory } },
  "POST /settings/rollback": {
    querystring: ForceQuery,
    body: SettingsRollback,
    response: { 200: SettingsOutcome },
  },
  "GET /manifest": { querystring: ExportQuery, response: { 200: ExportedManifest } },
  "GET /manifest/schema": { response: { 200: Type.Unknown() } },
  "POST /manifest/diff": { body: ManifestRequest, response: { 200: ManifestDiff } },
  "POST /manifest/apply": {
    querystring: ForceQuery,
    body: ManifestRequest,
    response: { 200: AppliedManifest },
  },
  "GET /tags": { querystring: TagSubject, response: { 200: TagList } },
  "POST /tags/add": { body: TagChange, response: { 202: StartedJob } },
  "POST /tags/remove": { body: TagChange, response: { 202: StartedJob } },
  "GET /jobs": { response: { 200: JobList } },
  "GET /jobs/:id": { params: JobParams, response: { 200: Job } },
  "DELETE /jobs/:id": { params: JobParams, response: { 200: Job } },
};
