import { ForceQuery } from "#shared/contract/dry-run.ts";
import { GroupLog, GroupLogQuery } from "#shared/contract/group-log.ts";
import { AppliedManifest } from "#shared/contract/manifest.ts";
import {
  NewScalingGroup,
  ResizeRequest,
  ScalingGroupDetail,
  ScalingGroupJob,
  ScalingGroupList,
  ScalingGroupSpec,
} from "#shared/contract/scaling-groups.ts";
import { ReleaseList, RollbackRequest } from "#shared/contract/releases.ts";
import { StartedJob } from "#shared/contract/databases.ts";
import { StartRequest } from "#shared/contract/workloads.ts";

const started = { response: { 202: ScalingGroupJob } };

/** The native routes for scaling groups. */
export const SCALING_GROUP_ROUTES = {
  "GET /elastic-clusters": { response: { 200: ScalingGroupList } },
  "GET /elastic-clusters/:id": { response: { 200: ScalingGroupDetail } },
  "GET /elastic-clusters/:id/releases": { response: { 200: ReleaseList } },
  "GET /elastic-clusters/:id/logs": { querystring: GroupLogQuery, response: { 200: GroupLog } },
  "POST /elastic-clusters": { ...started, body: NewScalingGroup },
  "PATCH /elastic-clusters/:id": {
    querystring: ForceQuery,
    body: ScalingGroupSpec,
    response: { 200: AppliedManifest },
  },
  "POST /elastic-clusters/:id/rollback": { ...started, querystring: ForceQuery, body: RollbackRequest },
  "POST /elastic-clusters/:id/resize": { ...started, querystring: ForceQuery, body: ResizeRequest },
  "POST /elastic-clusters/:id/start": { body: StartRequest, response: { 202: StartedJob } },
  "POST /elastic-clusters/:id/restart": started,
  "POST /elastic-clusters/:id/recover": { ...started, querystring: ForceQuery },
  "DELETE /elastic-clusters/:id": { ...started, querystring: ForceQuery },
};
