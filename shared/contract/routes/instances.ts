import { Type } from "typebox";

import { StartedJob } from "#shared/contract/databases.ts";
import { ForceQuery } from "#shared/contract/dry-run.ts";
import {
  Image,
  ImageList,
  NewImage,
  RemovedImages,
  StoredChunk,
} from "#shared/contract/images-and-secrets.ts";
import {
  ConsoleInput,
  ConsolePiece,
  ConsoleRequest,
  ExecRequest,
  OpenedConsole,
  UsageList,
  UsageOfInstance,
} from "#shared/contract/instances.ts";
import { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import { AppliedManifest } from "#shared/contract/manifest.ts";
import {
  DestinationRequest,
  ExportRequest,
  GrowRequest,
  ImportRequest,
  InstanceBackupList,
  InstanceDetail,
  InstanceList,
  InstanceRestoreRequest,
  RetainedFileList,
  RetainedFileQuery,
  RetainedRestoreRequest,
  MoveRequest,
  NewInstance,
  ReinstallRequest,
  RenameRequest,
  ReplicaRequest,
  StartRequest,
  StopRequest,
} from "#shared/contract/workloads.ts";
import { ImageChunk, Sha256 } from "#shared/model/images.ts";
import { InstanceBackup } from "#shared/model/instance-backups.ts";

const InstanceParams = Type.Object({ instance: Type.String({ minLength: 1, maxLength: 256 }) });
const DeleteQuery = Type.Object({
  force: Type.Optional(
    Type.Boolean({
      description: "Delete it even if it has disks, or its host is down. In that case, its files stay there.",
    }),
  ),
  backup: Type.Optional(
    Type.Boolean({ description: "Whether its disks get a final backup. Default: true." }),
  ),
});
/** A console session id: the host's peer id, a dot, and the host-local id. */
const SessionParams = Type.Object({ session: Type.String({ pattern: "^[\\w-]{1,128}\\.[\\w-]{1,64}$" }) });
const ConsoleQuery = Type.Object({ from: Type.Optional(Type.Integer({ minimum: 0 })) });
const FileParams = Type.Object({ checksum: Sha256 });
const OffsetQuery = Type.Object({
  offset: Type.Optional(Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER })),
});
const UnusedQuery = Type.Object({
  unused: Type.Optional(Type.Boolean({ description: "Keep the newest version and those in use." })),
});
const started = { params: InstanceParams, response: { 202: StartedJob } };

/** The native routes for instances, their backups and images. */
export const INSTANCE_ROUTES = {
  "GET /instances": { response: { 200: InstanceList } },
  "GET /instances/:instance": { params: InstanceParams, response: { 200: InstanceDetail } },
  "POST /instances": { body: NewInstance, response: { 202: StartedJob } },
  "PATCH /instances/:instance": {
    params: InstanceParams,
    querystring: ForceQuery,
    body: InstanceSpec,
    response: { 200: AppliedManifest },
  },
  "DELETE /instances/:instance": { ...started, querystring: DeleteQuery },
  "POST /instances/:instance/start": { ...started, body: StartRequest },
  "POST /instances/:instance/stop": { ...started, body: StopRequest },
  "POST /instances/:instance/restart": { ...started, body: StopRequest },
  "POST /instances/:instance/move": { ...started, body: MoveRequest },
  "POST /instances/:instance/migrate": { ...started, body: DestinationRequest },
  "POST /instances/:instance/rename": { ...started, body: RenameRequest },
  "POST /instances/:instance/reinstall": { ...started, querystring: ForceQuery, body: ReinstallRequest },
  "POST /instances/:instance/grow": { ...started, body: GrowRequest },
  "POST /instances/:instance/export": { ...started, body: ExportRequest },
  "POST /instances/:instance/rebuild": { ...started, querystring: ForceQuery, body: DestinationRequest },
  "POST /instances/:instance/replica": { ...started, body: ReplicaRequest },
  "POST /instance-imports": { body: ImportRequest, response: { 202: StartedJob } },
  "GET /instance-backups": { response: { 200: InstanceBackupList } },
  "POST /instances/:instance/snapshot": started,
  "POST /instances/:instance/restore": { ...started, body: InstanceRestoreRequest },
  "POST /instances/:instance/restore-export": {
    ...started,
    body: Type.Object(
      {
        export: Type.String({
          minLength: 1,
          maxLength: 253,
          description: "The name of the exported instance.",
        }),
      },
      { additionalProperties: false },
    ),
  },
  "GET /retained-files": { querystring: RetainedFileQuery, response: { 200: RetainedFileList } },
  "POST /instances/:instance/restore-retained": { ...started, body: RetainedRestoreRequest },
  "DELETE /instance-backups/:backup": {
    ...started,
    params: Type.Object({ backup: InstanceBackup.properties.id }),
  },
  "GET /instances/usage": { response: { 200: UsageList } },
  "GET /instances/:instance/usage": { params: InstanceParams, response: { 200: UsageOfInstance } },
  "POST /instances/:instance/console": {
    params: InstanceParams,
    body: ConsoleRequest,
    response: { 201: OpenedConsole },
  },
  "POST /instances/:instance/exec": {
    params: InstanceParams,
    body: ExecRequest,
    response: { 201: OpenedConsole },
  },
  "GET /consoles/:session": {
    params: SessionParams,
    querystring: ConsoleQuery,
    response: { 200: ConsolePiece },
  },
  "POST /consoles/:session": { params: SessionParams, body: ConsoleInput },
  "POST /consoles/:session/bytes": { params: SessionParams },
  "DELETE /consoles/:session": { params: SessionParams },
  "GET /images": { response: { 200: ImageList } },
  "POST /images": { body: NewImage, response: { 200: Image } },
  "DELETE /images/:image": { querystring: UnusedQuery, response: { 200: RemovedImages } },
  "PUT /image-files/:checksum": { params: FileParams, body: ImageChunk, response: { 200: StoredChunk } },
  "GET /image-files/:checksum": {
    params: FileParams,
    querystring: OffsetQuery,
    response: { 200: ImageChunk },
  },
};
