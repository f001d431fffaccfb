import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { mkdir, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { freePorts } from "#test/support/fleet/free-port.ts";

/** Installed by .ci/setup. */
export const WEED = "/opt/muster-tests/seaweedfs-4.18/bin/weed";
export const HAS_SEAWEED = existsSync(WEED);

/** Starts SeaweedFS, a real S3 store, on loopback only and without telemetry. The endpoint needs some seconds before it accepts requests. */
export async function startSeaweed(
  directory: string,
): Promise<AsyncDisposable & { readonly endpoint: URL; readonly keyFile: string }> {
  await mkdir(directory);
  const [config, keyFile] = [join(directory, "s3.json"), join(directory, "key")];
  const credentials = [{ accessKey: "tester", secretKey: "secret" }];
  await writeFile(
    config,
    JSON.stringify({ identities: [{ name: "tester", credentials, actions: ["Admin"] }] }),
  );
  await writeFile(keyFile, "tester:secret\n");
  const listeners = ["s3", "master", "volume", "filer"].flatMap((part) => [
    `${part}.port`,
    `${part}.port.grpc`,
  ]);
  const port = await freePorts("127.0.0.1", listeners.length);
  const flags = [
    "-ip=127.0.0.1",
    "-ip.bind=127.0.0.1",
    "-master.telemetry=false",
    "-master.peers=none",
    "-master.volumeSizeLimitMB=64",
    "-volume.max=32",
    "-volume.minFreeSpace=0",
    "-s3",
    "-s3.port.iceberg=0",
    `-s3.config=${config}`,
    `-dir=${directory}`,
    ...["s3", "filer"].map((part) => `-${part}.localSocket=${join(directory, part)}.sock`),
    ...listeners.map((name, n) => `-${name}=${port + n}`),
  ];
  const child = spawn(WEED, ["-logtostderr", "server", ...flags], {
    cwd: directory,
    env: { HOME: directory },
    stdio: "ignore",
  });
  const exited = once(child, "exit");
  return {
    endpoint: new URL(`http://127.0.0.1:${port}`),
    keyFile,
    [Symbol.asyncDispose]: async () => {
      child.kill("SIGKILL");
      await exited;
      // SeaweedFS has no flag to move its gRPC sockets out of `/tmp`, so remove them explicitly.
      for (const [n, name] of listeners.entries())
        if (name.endsWith(".grpc"))
          await rm(`/tmp/seaweedfs-${name.replace(".port.", "-")}-${port + n}.sock`, { force: true });
    },
  };
}
