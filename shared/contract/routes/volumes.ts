import { Type } from "typebox";

import { StartedJob } from "#shared/contract/databases.ts";
import { OpenedConsole } from "#shared/contract/instances.ts";
import {
  NewVolume,
  VolumeBackupList,
  VolumeDetail,
  VolumeGrowRequest,
  VolumeList,
  VolumeRestoreRequest,
} from "#shared/contract/volumes.ts";
import { MoveRequest } from "#shared/contract/workloads.ts";
import { StoredBackup } from "#shared/model/stored-backups.ts";

const started = { response: { 202: StartedJob } };
const opened = { response: { 201: OpenedConsole } };
const flag = (description: string) => Type.Optional(Type.Boolean({ description }));

/** The native routes for volumes. */
export const VOLUME_ROUTES = {
  "GET /volumes": { response: { 200: VolumeList } },
  "GET /volumes/:volume": { response: { 200: VolumeDetail } },
  "POST /volumes": { ...started, body: NewVolume },
  "DELETE /volumes/:volume": {
    ...started,
    querystring: Type.Object({
      force: flag("Accept the loss of its files."),
      backup: flag("Whether it gets a final backup. Default: true."),
    }),
  },
  "POST /volumes/:volume/grow": { ...started, body: VolumeGrowRequest },
  "POST /volumes/:volume/move": { ...started, body: MoveRequest },
  "POST /volumes/:volume/import": {
    ...opened,
    querystring: Type.Object({ force: flag("Replace the files that it has.") }),
  },
  "POST /volumes/:volume/export": opened,
  "POST /volumes/:volume/snapshot": started,
  "POST /volumes/:volume/restore": { ...started, body: VolumeRestoreRequest },
  "GET /volume-backups": { response: { 200: VolumeBackupList } },
  "DELETE /volume-backups/:backup": {
    ...started,
    params: Type.Object({ backup: StoredBackup.properties.id }),
  },
};
