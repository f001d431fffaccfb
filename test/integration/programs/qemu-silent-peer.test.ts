import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { createServer, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { describe, expect, test, vi } from "vitest";

import { QEMU } from "#agent/host/programs/qemu-detection.ts";
import { migrateOut, statusOf } from "#agent/instances/drivers/qemu/migration.ts";
import { QmpClient } from "#agent/instances/drivers/qemu/qmp-client.ts";
import { QemuWorkDir } from "#agent/instances/drivers/qemu/working-directory.ts";
import type { VmDisk } from "#shared/instances/qemu-config.ts";
import { VM_SKIP_REASON } from "#test/support/instances/vm-guest.ts";

describe.skipIf(VM_SKIP_REASON !== null)(
  VM_SKIP_REASON ?? "a migration target that accepts and falls silent",
  () => {
    test.for([
      { what: "memory", disks: [], error: "QEMU did not respond to query-migrate" },
      { what: "disks", disks: [{ slot: 0 } as VmDisk], error: "timeout" },
    ])("does not freeze the VM in the handshake for its $what", async ({ disks, error }) => {
      await using stack = new AsyncDisposableStack();
      const { path } = stack.use(await mkdtempDisposable(join(tmpdir(), "muster-qemu-")));
      await writeFile(join(path, "keys.psk"), `qemu:${"0".repeat(64)}\n`);
      const silent = stack.use(createServer((socket) => socket.on("error", () => {}).resume()));
      await once(silent.listen(0, "127.0.0.1"), "listening");
      const { port } = silent.address() as AddressInfo;
      const options = "-nodefaults -display none -m 16 -qmp unix:monitor,server=on,wait=off".split(" ");
      stack.adopt(spawn(QEMU, options, { cwd: path, stdio: "ignore" }), (qemu) => void qemu.kill("SIGKILL"));
      const socket = await vi.waitFor(() => new QemuWorkDir(path).connect("monitor"));
      using monitor = await QmpClient.open(socket);

      const migration = migrateOut(
        monitor,
        { at: { host: "127.0.0.1", memory: port, disks: port }, keyDirectory: ".", disks },
        { isLive: true, downtimeMs: 100, bandwidth: 0, onProgress: () => {} },
      );

      await expect(migration).rejects.toThrow(error);
      expect(await statusOf(monitor)).toBe("running");
    });
  },
);
