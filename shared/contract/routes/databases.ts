import { Type } from "typebox";

import {
  BackupList,
  CutoverRequest,
  DatabaseAccess,
  DatabaseChange,
  DatabaseList,
  NewDatabase,
  NewLogin,
  ReinitializeRequest,
  RestoreRequest,
  RotationRequest,
  ScaleRequest,
  StartedJob,
  SwitchoverRequest,
  UpgradeRequest,
} from "#shared/contract/databases.ts";
import { ConsoleAccess, SlowestQueries } from "#shared/contract/database-sessions.ts";
import { ForceQuery } from "#shared/contract/dry-run.ts";

const SetParams = Type.Object({ set: Type.String({ minLength: 1, maxLength: 128 }) });
const NodeParams = Type.Object({ node: Type.String({ minLength: 1, maxLength: 128 }) });
const LoginParams = Type.Object({
  ...SetParams.properties,
  login: Type.String({ minLength: 1, maxLength: 256 }),
});
const DropQuery = Type.Object({ ...ForceQuery.properties, backup: Type.Optional(Type.Boolean()) });
const onSet = { params: SetParams, response: { 202: StartedJob } };

/** The native routes for databases. */
export const DATABASE_ROUTES = {
  "POST /databases": { body: NewDatabase, response: { 202: StartedJob } },
  "POST /databases/:node/renew": {
    params: NodeParams,
    body: ReinitializeRequest,
    response: { 202: StartedJob },
  },
  "POST /databases/:node/backup": { params: NodeParams, response: { 202: StartedJob } },
  "POST /databases/:node/export": { params: NodeParams, response: { 202: StartedJob } },
  "POST /databases/:node/restore": {
    params: NodeParams,
    body: RestoreRequest,
    response: { 202: StartedJob },
  },
  "GET /databases": { response: { 200: DatabaseList } },
  "GET /databases/backups": { response: { 200: BackupList } },
  "POST /databases/sets/:set/logins": { params: SetParams, body: NewLogin, response: { 202: StartedJob } },
  "POST /databases/sets/:set/logins/:login/rotate": {
    params: LoginParams,
    body: RotationRequest,
    response: { 202: StartedJob },
  },
  "DELETE /databases/sets/:set/logins/:login": { params: LoginParams, response: { 202: StartedJob } },
  "POST /databases/sets/:set/scale": { ...onSet, querystring: ForceQuery, body: ScaleRequest },
  "POST /databases/sets/:set/switch": { ...onSet, body: SwitchoverRequest },
  "POST /databases/sets/:set/upgrade": { ...onSet, body: UpgradeRequest },
  "PATCH /databases/sets/:set": { ...onSet, querystring: ForceQuery, body: DatabaseChange },
  "POST /databases/sets/:set/cutover": { ...onSet, body: CutoverRequest },
  "DELETE /databases/sets/:set": { ...onSet, querystring: DropQuery },
  "GET /databases/sets/:set": { params: SetParams, response: { 200: DatabaseAccess } },
  "GET /databases/sets/:set/console": { params: SetParams, response: { 200: ConsoleAccess } },
  "GET /databases/sets/:set/queries": { params: SetParams, response: { 200: SlowestQueries } },
};
