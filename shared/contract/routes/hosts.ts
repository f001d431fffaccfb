import { Type } from "typebox";

import { StartedJob } from "#shared/contract/databases.ts";
import { ForceQuery } from "#shared/contract/dry-run.ts";
import {
  Group,
  GroupList,
  GroupPatch,
  Host,
  HostList,
  Member,
  MemberList,
  MemberPatch,
  NewGroup,
} from "#shared/contract/native-api.ts";
import { OutdatedList, OutdatedQuery, RebootCheck } from "#shared/contract/patching.ts";
import {
  LocalService,
  LocalServiceList,
  ServiceCluster,
  ServiceClusterList,
  ServiceClusterPatch,
  ServiceHeartbeat,
  ServiceList,
} from "#shared/contract/services.ts";

export const HostParams = Type.Object({ name: Type.String({ minLength: 1, maxLength: 253 }) });
/** `force` allows removing a member that is still alive. */
const RemovalQuery = Type.Object({ force: Type.Optional(Type.Boolean()) });
const RoleRequest = Type.Object(
  { role: Type.Enum(["candidate", "regular", "drained", "offline"]) },
  { additionalProperties: false },
);
const DrainRequest = Type.Object(
  { keep_instances: Type.Optional(Type.Boolean()) },
  { additionalProperties: false },
);
/** `leader` names the new leader, if the drained host was the leader. */
const StartedDrain = Type.Object({ ...StartedJob.properties, leader: Type.Optional(Type.String()) });
const GroupParams = Type.Object({ name: Type.String({ minLength: 1, maxLength: 128 }) });
const ClusterParams = Type.Object({ id: Type.Integer({ minimum: 0 }) });
const LocalParams = Type.Object({ name: Type.String({ minLength: 1, maxLength: 63 }) });
const ServiceDefinition = Type.Record(Type.String(), Type.Unknown());

/** The native routes for hosts, host groups and the services that hosts run. */
export const HOST_ROUTES = {
  "GET /members": { response: { 200: MemberList } },
  "PATCH /members/:name": {
    params: HostParams,
    querystring: ForceQuery,
    body: MemberPatch,
    response: { 200: Member },
  },
  "DELETE /members/:name": { params: HostParams, querystring: RemovalQuery },
  "GET /hosts": { response: { 200: HostList } },
  "GET /hosts/:name": { params: HostParams, response: { 200: Host } },
  "PUT /hosts/:name/role": { params: HostParams, body: RoleRequest, response: { 202: StartedJob } },
  "POST /hosts/:name/drain": { params: HostParams, body: DrainRequest, response: { 202: StartedDrain } },
  "GET /hosts/:name/reboot-check": { params: HostParams, response: { 200: RebootCheck } },
  "POST /hosts/:name/restart-outdated": { params: HostParams, response: { 202: StartedJob } },
  "GET /outdated": { querystring: OutdatedQuery, response: { 200: OutdatedList } },
  "GET /groups": { response: { 200: GroupList } },
  "POST /groups": { body: NewGroup, response: { 201: Group } },
  "PATCH /groups/:name": { params: GroupParams, body: GroupPatch, response: { 200: Group } },
  "DELETE /groups/:name": { params: GroupParams, response: { 204: Type.Null() } },
  "GET /services": { response: { 200: ServiceList } },
  "GET /service-clusters": { response: { 200: ServiceClusterList } },
  "PATCH /service-clusters/:id": {
    params: ClusterParams,
    body: ServiceClusterPatch,
    response: { 200: ServiceCluster },
  },
  "GET /local/services": { response: { 200: LocalServiceList } },
  "PUT /local/services/:name": {
    params: LocalParams,
    body: ServiceDefinition,
    response: { 200: LocalService },
  },
  "PUT /local/services/:name/heartbeat": {
    params: LocalParams,
    body: ServiceHeartbeat,
    response: { 200: LocalService },
  },
  "DELETE /local/services/:name": { params: LocalParams, response: { 204: Type.Null() } },
};
