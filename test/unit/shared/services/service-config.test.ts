import { expect, test } from "vitest";

import { parseService } from "#shared/services/service-config.ts";

const HTTP = { http: "http://127.0.0.1:80/health" };

test("a service defaults to its binary's name and a ten-second check interval", () => {
  expect(parseService({ binary: "nginx", check: HTTP })).toEqual({
    name: "nginx",
    binary: "nginx",
    cluster: null,
    check: {
      kind: "http",
      url: HTTP.http,
      insecure: false,
      method: "GET",
      headers: {},
      body: null,
      expected: null,
    },
    timeoutMs: null,
    intervalMs: 10_000,
    fall: 2,
    rise: 2,
    disabled: false,
    onDisable: null,
    onEnable: null,
    user: null,
    forgetAfterMs: 72 * 3_600_000,
  });
});

test("the backend is appended to the cluster and service names", () => {
  const storage = { binary: "cinder-volume", cluster: "storage", backend: "lvm", check: { heartbeat: true } };
  expect(parseService(storage)).toMatchObject({ name: "cinder-volume@lvm", cluster: "storage@lvm" });
});

test("treats null values as omitted", () => {
  const check = { ...HTTP, timeout_s: null, tcp: null };
  const written = { binary: "nginx", cluster: null, name: null, on_disable: null, check };
  expect(parseService(written)).toEqual(parseService({ binary: "nginx", check: HTTP }));
});

test("numbers and flags may be in quotes, with spaces around them", () => {
  const check = { http: ` ${HTTP.http}\t`, timeout_s: "3", insecure: "True" };
  expect(parseService({ binary: "nginx ", interval_s: " 5", disabled: "false", cluster: "", check })).toEqual(
    parseService({ binary: "nginx", interval_s: 5, check: { ...HTTP, timeout_s: 3, insecure: true } }),
  );
});

test.each([
  [{ systemd: "nginx.service" }, { kind: "systemd", unit: "nginx.service" }],
  [{ process: "/run/nginx.pid" }, { kind: "process", name: "/run/nginx.pid" }],
  [{ tcp: "[::1]:80" }, { kind: "tcp", host: "::1", port: 80 }],
  [{ tcp: "db.example:5432" }, { kind: "tcp", host: "db.example", port: 5432 }],
  [
    { script: ["/bin/check", "-v"], memory_mb: 8 },
    { kind: "script", command: ["/bin/check", "-v"], memoryBytes: 8 * 1024 * 1024 },
  ],
  [{ heartbeat: true }, { kind: "heartbeat" }],
  [
    { ...HTTP, headers: { Host: "shop.example.com" }, method: "head", status: 301 },
    { headers: { Host: "shop.example.com" }, method: "HEAD", expected: [301] },
  ],
  [
    { ...HTTP, body: "{}", status: [200, 204] },
    { method: "POST", body: "{}", expected: [200, 204] },
  ],
])("parses the check %j", (check, expected) => {
  expect(parseService({ binary: "x", check })).toMatchObject({ check: expected });
});

test.each([
  [{ check: HTTP }, ["`binary` is missing"]],
  [{ binary: "nginx" }, ["`check` is missing"]],
  [
    { binary: "nginx", check: "http" },
    ['`check`: "http" is not an object like {"http": "http://127.0.0.1/"}'],
  ],
  [{ binary: "nginx", chekc: HTTP, check: HTTP }, ["`chekc` is not a known key; did you mean check?"]],
  [
    { binary: "nginx", check: { ...HTTP, tcp: "127.0.0.1:80" } },
    ["`check`: needs exactly one of systemd, process, tcp, http, script, heartbeat"],
  ],
  [
    { binary: "nginx", check: { http: "http://me:secret@127.0.0.1/" } },
    [expect.stringContaining("without credentials")],
  ],
  [
    { binary: "nginx", check: { tcp: "127.0.0.1:0" } },
    ['`check`: `tcp`: "127.0.0.1:0" is not HOST:PORT (IPv6 in brackets)'],
  ],
  [
    { binary: "nginx", check: { ...HTTP, status: "2xx" } },
    ['`check`: `status`: "2xx" is neither a status from 200 to 599 nor a list of them, like [200, 204]'],
  ],
  [
    { binary: "nginx", check: { ...HTTP, headers: { Host: "a\r\nb" } } },
    [expect.stringContaining("is not an object of at most 64 header names and string values")],
  ],
  [
    { binary: "nginx", check: { ...HTTP, headers: { "Host:": "a" } } },
    [expect.stringContaining("is not an object of at most 64 header names and string values")],
  ],
  [
    { binary: "nginx", check: { tcp: "a:1", method: "GET" } },
    ["`check`: `method` applies only to http checks"],
  ],
  [
    { binary: "nginx", check: { ...HTTP, memory_mb: 9 } },
    ["`check`: `memory_mb` applies only to script checks"],
  ],
  [
    { binary: "nginx", check: { script: "/bin/check -v" } },
    [expect.stringContaining("is not a list of a program and its arguments")],
  ],
  [
    { binary: "nginx", check: HTTP, interval_s: 0 },
    ["`interval_s`: 0 is not a whole number of seconds from 1 to 3600"],
  ],
  [
    { binary: "nginx", check: HTTP, backend: "lvm" },
    ["`backend` needs `cluster`, the name of the service group"],
  ],
])("rejects %j", (written, rules) => {
  expect(parseService(written)).toEqual(rules);
});
