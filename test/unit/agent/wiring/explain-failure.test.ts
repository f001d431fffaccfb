import { createServer, type Server } from "node:net";

import { expect, test } from "vitest";

import { pathError } from "#agent/lib/path-error.ts";
import { explainFailure } from "#agent/wiring/explain-failure.ts";
import { StoreDamaged, WriteFailed } from "#agent/ports/cluster-stores.ts";
import { AppError } from "#shared/errors/app-error.ts";

const DENIED = Object.assign(new Error("EACCES: permission denied, mkdir '/x'"), {
  code: "EACCES",
  errno: -13,
});

function listen(server: Server, port: number, address: string): Promise<Error | number> {
  return new Promise((resolve) => {
    server.once("error", resolve);
    server.listen(port, address, () => {
      const bound = server.address();
      resolve(typeof bound === "object" && bound !== null ? bound.port : 0);
    });
  });
}

test("explains an address in use, also when the error is wrapped", async () => {
  const [first, second] = [createServer(), createServer()];
  const port = (await listen(first, 0, "127.0.0.1")) as number;
  const error = (await listen(second, port, "127.0.0.1")) as Error;
  first.close();
  const sentence = `127.0.0.1:${port} is in use by another process; choose a different address with --api-listen or --mesh-listen`;
  expect(explainFailure(error)).toBe(sentence);
  expect(explainFailure(new Error("start failed", { cause: error }))).toBe(sentence);
  expect(explainFailure(new AggregateError([new Error("other"), error]))).toBe(sentence);
});

test("explains a non-local listen address", async () => {
  const error = await listen(createServer(), 0, "192.0.2.1");
  expect(explainFailure(error)).toContain("192.0.2.1 is not an address of this host");
});

test("passes muster's own error messages through", () => {
  const locked = new AppError("path_error", {
    path: "/d",
    cause: "another agent runs on this data directory",
  });
  expect(explainFailure(locked)).toBe("/d: another agent runs on this data directory");
  expect(explainFailure(new StoreDamaged("the log is damaged", "join anew"))).toBe(
    "the log is damaged; join anew",
  );
});

test("explains a failed store write", () => {
  const cause = new Error("IO error: /d/store/000003.log: No space left on device");
  expect(explainFailure(new WriteFailed(cause, { full: true }))).toMatch(
    /^the registry store cannot be written \(IO error: .*No space left on device\); free up space/,
  );
});

test("explains a permission error on the data directory", () => {
  const sentence = explainFailure(pathError("/var/lib/muster", DENIED));
  expect(sentence).toMatch(/^\/var\/lib\/muster: permission denied; run as .* --data-dir/);
});

test("suggests muster config check for permission errors of a service", () => {
  const asService = true;
  const hint = "; `muster config check` lists the permissions that the service needs";
  const directory = pathError("/srv/muster", DENIED);
  expect(explainFailure(directory, { asService })).toBe(`/srv/muster: permission denied${hint}`);
  const port = new AppError("config_error", {
    field: "mesh_listen",
    rule: "cannot listen: listen EACCES: permission denied 0.0.0.0:944",
  });
  expect(explainFailure(port, { asService })).toBe(`${port.message}${hint}`);
  const image = Object.assign(new Error("EROFS"), { code: "EROFS", path: "/srv/muster" });
  expect(explainFailure(image, { asService })).toBe(`/srv/muster: the file system is read-only${hint}`);
  const damaged = new StoreDamaged("the log is damaged", "join anew");
  expect(explainFailure(damaged, { asService })).toBe(explainFailure(damaged));
});

test("returns null for unexpected errors", () => {
  expect(explainFailure(new TypeError("x is not a function"))).toBeNull();
  expect(explainFailure("a string")).toBeNull();
});
