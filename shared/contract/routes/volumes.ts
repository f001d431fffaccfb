import { Type } from "typebox";

import { StartedJob } from "#shared/contract/databases.ts";
import { OpenedConsole } from "#shared/contract/instances.ts";
import { NewVolume, VolumeDetail, VolumeGrowRequest, VolumeList } from "#shared/contract/volumes.ts";
import { MoveRequest } from "#shared/contract/workloads.ts";

const started = { response: { 202: StartedJob } };
const opened = { response: { 201: OpenedConsole } };
const forced = (description: string) => ({
  querystring: Type.Object({ force: Type.Optional(Type.Boolean({ description })) }),
});

/** The native routes for volumes. */
export const VOLUME_ROUTES = {
  "GET /volumes": { response: { 200: VolumeList } },
  "GET /volumes/:volume": { response: { 200: VolumeDetail } },
  "POST /volumes": { ...started, body: NewVolume },
  "DELETE /volumes/:volume": { ...started, ...forced("Accept the loss of its files.") },
  "POST /volumes/:volume/grow": { ...started, body: VolumeGrowRequest },
  "POST /volumes/:volume/move": { ...started, body: MoveRequest },
  "POST /volumes/:volume/import": { ...opened, ...forced("Replace the files that it has.") },
  "POST /volumes/:volume/export": opened,
};
