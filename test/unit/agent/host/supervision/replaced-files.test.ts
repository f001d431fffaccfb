import { expect, test } from "vitest";

import { deletedPathsIn, fileNamesOf } from "#agent/host/supervision/replaced-files.ts";

const namesIn = (permissions: string, path: string) =>
  fileNamesOf(deletedPathsIn(`7f00-7f10 ${permissions} 00026000 fe:00 1835     ${path}\n`));

test.each([
  ["/usr/lib/x86_64-linux-gnu/libssl.so.3 (deleted)", "libssl.so.3"],
  ["/lib/x86_64-linux-gnu/libc.so.6.dpkg-new (deleted)", "libc.so.6"],
  ["/opt/app/my \u001B[2Jserver (deleted)", "my???2Jserver"],
])("code from %j is a replaced file", (path, name) => {
  expect(namesIn("r-xp", path)).toEqual([name]);
});

test.each([
  ["r-xp", "/usr/sbin/haproxy"],
  ["r--p", "/usr/lib/locale/locale-archive (deleted)"],
  ["r-xp", "/usr/lib/muster/node (deleted)"],
  ["r-xs", "/memfd:/usr/lib/libjit.so (deleted)"],
  ["r-xs", "/memfd:x r-xp 0 0:0 0 /usr/lib/libjit.so (deleted)"],
  ["rwxs", "/dev/shm/PostgreSQL.1 (deleted)"],
  ["rwxs", "/dev/zero (deleted)"],
  ["rwxs", "/SYSV00000000 (deleted)"],
  ["r-xp", "/tmp/usr/lib/jna1.tmp (deleted)"],
  ["r-xp", "/var/lib/muster/instances/a/plugin.so (deleted)"],
])("a mapping %s of %j is not", (permissions, path) => {
  expect(namesIn(permissions, path)).toEqual([]);
});
