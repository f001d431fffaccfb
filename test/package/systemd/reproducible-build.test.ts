import { execFileSync } from "node:child_process";
import { mkdtempDisposable, readFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { expect, test } from "vitest";

import { mentioned } from "#test/support/manual/doc-commands.ts";

import { builtPackage, ROOT } from "./package-setup.ts";

const deb = builtPackage();

test.skipIf(deb === "")(
  "a second checkout builds an identical package and documentation tables",
  async () => {
    await using dir = await mkdtempDisposable(join(tmpdir(), "muster-build-"));
    const shell = (script: string): string =>
      execFileSync("bash", ["-euo", "pipefail", "-c", script], { cwd: ROOT, encoding: "utf8" });
    // The copied sources have newer timestamps and private permissions. Neither may affect the package.
    shell(`umask 077; git ls-files -z --cached --others --exclude-standard |
    tar --create --null --files-from=- | tar --extract --touch --directory=${dir.path}`);
    // The bundler orders modules by real path, so a symlink to the dependencies would change the output.
    const copy = `cp --archive --no-target-directory node_modules ${dir.path}/node_modules`;
    shell(`${copy} --link 2>/dev/null || ${copy} --remove-destination`);
    shell(
      `export SOURCE_DATE_EPOCH=$(git log -1 --format=%ct); cd ${dir.path}; umask 077; ${mentioned("npm run package")}`,
    );
    for (const file of [basename(deb), basename(deb, ".deb") + ".cdx.json"]) {
      const [one, other] = await Promise.all([
        readFile(join(deb, "..", file)),
        readFile(join(dir.path, "dist", file)),
      ]);
      expect(one.equals(other), file).toBe(true);
    }

    // Run the table generator in the copied checkout, since it modifies the manual.
    const page = "docs/reference/LIMITS.md";
    shell(`cd ${dir.path}; sed -i '/^| Zones |/d' ${page}; ! cmp -s ${page} ${ROOT}/${page} || exit 1
    ${mentioned("node test/tidy/generate-doc-tables.ts")}; diff ${page} ${ROOT}/${page}`);
  },
);

test.skipIf(deb === "")("lintian finds no errors", () => {
  execFileSync("lintian", ["--allow-root", "--fail-on=error", deb], {
    stdio: ["ignore", "inherit", "inherit"],
  });
});

test.skipIf(deb === "")("the package has man pages for the commands and the settings", async () => {
  await using dir = await mkdtempDisposable(join(tmpdir(), "muster-man-"));
  execFileSync("dpkg-deb", ["--extract", deb, dir.path]);
  const render = (page: string): string =>
    execFileSync("sh", ["-c", `zcat ${page}.gz | groff -k -man -Tascii -P-cbou`], {
      cwd: join(dir.path, "usr/share/man"),
      encoding: "utf8",
    });
  expect(render("man1/muster.1")).toMatch(/Daily work\s+muster-status\(1\)/);
  expect(render("man1/muster-databases.1")).toMatch(/Example:\s+muster databases create shop/);
  expect(render("man5/muster.json.5")).toContain("log.level, MUSTER_LOG_LEVEL, --log-level");
});
