import { Type } from "typebox";

import { OPEN, OpenRequest, OpenResponse } from "#agent/instances/replication/protocol.ts";
import { catchUp, sessionWith } from "#agent/instances/replication/resync.ts";
import { defineRpc } from "#agent/lib/rpc.ts";
import type { FileTransport } from "#agent/ports/mesh-transport.ts";
import type { ReplicaLink } from "./copy-interface.ts";
import type { VolumeFiles } from "./volume-files.ts";

const REQUEST_TIMEOUT_MS = 120_000;
/** The volume's users wait for this request. */
const RESUME_TIMEOUT_MS = 5000;

/** Has a replica that was equal accept writes, without a resync. */
export const RESUME = defineRpc("volumes.replica.resume", "bulk", {
  request: OpenRequest,
  response: Type.Pick(OpenResponse, ["port"]),
});

export function meshReplicaLink(
  transport: Omit<FileTransport, "onRequest">,
  files: VolumeFiles,
): ReplicaLink {
  const requestOf = async (volume: Parameters<ReplicaLink["open"]>[0], key: string | null) => {
    const { id: uuid, replica: { epoch = 0 } = {} } = volume;
    return { uuid, epoch, writers: await files.writersOf(volume), key };
  };
  return {
    async open(volume, key, signal) {
      const [host, options] = [volume.replica?.host ?? "", { timeoutMs: REQUEST_TIMEOUT_MS, signal }];
      const opened = await OPEN.call(transport, host, await requestOf(volume, key), options);
      const session = sessionWith(transport, { host, uuid: volume.id, opened }, options);
      return {
        port: opened.port,
        catchUp: (mirror, progress) =>
          catchUp({ ...session, disks: [files.diskOf(volume)], mirror, progress }),
      };
    },
    async resume(volume, key, signal) {
      const options = { timeoutMs: RESUME_TIMEOUT_MS, signal };
      return (await RESUME.call(transport, volume.replica?.host ?? "", await requestOf(volume, key), options))
        .port;
    },
  };
}
