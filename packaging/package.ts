import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import {
  chmodSync,
  copyFileSync,
  cpSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
} from "node:fs";
import { dirname, join, relative } from "node:path";
import { parseArgs } from "node:util";
import { gzipSync } from "node:zlib";

import { bashCompletion, zshCompletion } from "#agent/cli/help/shell-completion.ts";
import { musterCommand } from "#agent/cli/root-command.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";

import { bundle } from "./bundle.ts";
import { nodePackage } from "./bundled-packages.ts";
import { ARCHITECTURES, billOfMaterials, control, copyright, debianChangelog } from "./debian-control.ts";
import { manualPages } from "./manual.ts";
import { measureStartupMs } from "./start-time.ts";

// `npm run package [-- --arch arm64]` builds dist/muster_VERSION_ARCH.deb and its bill of materials. The build is
// reproducible.

const ROOT = join(import.meta.dirname, "..");
const DIST = join(ROOT, "dist");

const UNITS = [
  "muster.service",
  "muster-privileged.socket",
  "muster-privileged@.service",
  "muster-data-path.target",
];
/** The transient units that each drop-in applies to. A name that ends in a dash is a prefix; see systemd.unit(5). */
const DROP_INS = {
  "instance-order.conf": ["instance-.service", "former-.scope"],
  "data-path-order.conf": [
    "database-.service",
    "balancer-.service",
    "fence-.service",
    "volume-.service",
    "proxy.service",
    "watchdog.service",
  ],
  "balancer.conf": ["balancer-.service"],
};

/** The staging directory for the Debian package's files. */
class PackageTree {
  readonly root: string;

  constructor(root: string) {
    this.root = root;
    rmSync(root, { recursive: true, force: true });
  }

  /** Maps an installed path to its staging path, creating the parent directory. */
  at(path: string): string {
    const full = join(this.root, path);
    mkdirSync(dirname(full), { recursive: true, mode: 0o755 });
    return full;
  }

  write(path: string, content: string | Buffer, mode = 0o644): void {
    writeFileSync(this.at(path), content, { mode });
  }

  copy(from: string, path: string, mode = 0o644): void {
    this.write(path, readFileSync(join(ROOT, from)), mode);
  }

  /** Writes a gzipped file, as Debian requires for man pages and changelogs. */
  zip(path: string, text: string): void {
    this.write(`${path}.gz`, gzipSync(text, { level: 9 }));
  }

  /** Returns the relative paths of all staged files, sorted. */
  files(): readonly string[] {
    return readdirSync(this.root, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile())
      .map((entry) => relative(this.root, join(entry.parentPath, entry.name)))
      .toSorted();
  }

  /** Gives all staged files the same timestamp (epoch seconds) and modes that do not depend on the checkout. */
  normalizeMetadata(time: number): void {
    for (const name of ["", ...readdirSync(this.root, { recursive: true, encoding: "utf8" })]) {
      const path = join(this.root, name);
      chmodSync(path, modeOf(name, statSync(path).mode));
      utimesSync(path, time, time);
    }
  }
}

function modeOf(name: string, mode: number): number {
  if ((mode & 0o100) !== 0 && !name.endsWith(".node")) return 0o755;
  return name.startsWith("etc/muster/") ? 0o640 : 0o644;
}

/** Returns the directory of the Node build for an architecture, downloading it with npm when cross-building. */
function nodeFor(arch: string): string {
  const name = `node-linux-${arch}`;
  const installed = join(ROOT, "node_modules", name);
  if (arch === process.arch) return installed;
  const { optionalDependencies } = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as {
    optionalDependencies: Readonly<Record<string, string>>;
  };
  const directory = join(DIST, name);
  mkdirSync(directory, { recursive: true });
  const spec = `${name}@${optionalDependencies[name]}`;
  const packed = execFileSync("npm", ["pack", "--silent", "--pack-destination", directory, spec], {
    encoding: "utf8",
  });
  execFileSync("tar", ["-xzf", join(directory, packed.trim()), "-C", directory, "--strip-components=1"]);
  return directory;
}

/** Strips a binary's debug symbols, about a seventh of its size. */
function strip(file: string, arch: string): void {
  const machine = arch === "arm64" ? "aarch64" : "x86-64";
  const [tool, from] =
    arch === process.arch
      ? ["strip", "binutils"]
      : [`${machine.replace("-", "_")}-linux-gnu-strip`, `binutils-${machine}-linux-gnu`];
  run(tool, from, ["--strip-unneeded", "--remove-section=.comment", "--remove-section=.note", file]);
}

/** Runs a program. If it is missing, the error names `from` as the Debian package to install. */
function run(program: string, from: string, argv: readonly string[], time = 0): void {
  const env = { ...process.env, SOURCE_DATE_EPOCH: String(time) };
  try {
    execFileSync(program, argv, { env, stdio: ["ignore", "ignore", "inherit"] });
  } catch (error) {
    if (errorCode(error) !== "ENOENT") throw error;
    throw new PackagingError(`${program} is missing: apt-get install ${from}`);
  }
}

/** An expected build failure, whose message explains the fix. */
class PackagingError extends Error {}

/** Builds the Debian package. Returns its path and the agent's startup time, which is null when cross-building. */
async function build(arch: string): Promise<{ readonly deb: string; readonly startMs: number | null }> {
  const architecture = ARCHITECTURES[arch];
  if (architecture === undefined)
    throw new PackagingError(`there is no package for ${arch}: x64 and arm64 have one`);
  const tree = new PackageTree(join(DIST, `tree-${architecture}`));
  const time = Number(process.env["SOURCE_DATE_EPOCH"] ?? commitTime());

  const lib = tree.at("usr/lib/muster/package.json");
  const node = nodeFor(arch);
  const packages = [nodePackage(node), ...(await bundle(dirname(lib), { arch, libc: "glibc" }))];
  for (const file of readdirSync(dirname(lib))) {
    if (file.startsWith("LICENSE")) rmSync(join(dirname(lib), file));
  }
  const command = tree.at("usr/lib/muster/muster.js");
  writeFileSync(command, readFileSync(command, "utf8").replace(/^#!.*\n/, "")); // No shebang: the packaged Node runs this file.
  copyFileSync(join(node, "bin/node"), tree.at("usr/lib/muster/node"));
  strip(tree.at("usr/lib/muster/node"), arch);
  strip(tree.at("usr/lib/muster/classic-level.node"), arch);

  tree.copy("packaging/deb/muster", "usr/bin/muster", 0o755);
  tree.copy("packaging/deb/muster.json", "etc/muster/muster.json", 0o640);
  tree.copy("packaging/deb/needrestart.conf", "etc/needrestart/conf.d/muster.conf");
  for (const unit of UNITS) tree.copy(`systemd/${unit}`, `lib/systemd/system/${unit}`);
  for (const [file, units] of Object.entries(DROP_INS))
    for (const unit of units) tree.copy(`systemd/${file}`, `lib/systemd/system/muster-${unit}.d/${file}`);
  tree.copy("systemd/journald.conf", "usr/lib/systemd/journald.conf.d/muster.conf");
  tree.copy("systemd/muster.sysusers", "usr/lib/sysusers.d/muster.conf");
  const muster = musterCommand();
  for (const [path, page] of manualPages(muster, SOFTWARE_VERSION)) tree.zip(`usr/share/man/${path}`, page);
  tree.write("usr/share/bash-completion/completions/muster", bashCompletion(muster));
  tree.write("usr/share/zsh/vendor-completions/_muster", zshCompletion(muster));
  const doc = "usr/share/doc/muster";
  tree.write(`${doc}/copyright`, copyright(readFileSync(join(ROOT, "LICENSE"), "utf8"), packages));
  tree.zip(`${doc}/changelog`, debianChangelog(SOFTWARE_VERSION, time));
  tree.copy("CHANGELOG.md", `${doc}/CHANGELOG.md`);
  tree.copy("packaging/deb/lintian-overrides", "usr/share/lintian/overrides/muster");
  tree.copy("README.md", `${doc}/README.md`);
  cpSync(join(ROOT, "docs"), tree.at(`${doc}/docs`), {
    recursive: true,
    filter: (path) => !path.endsWith(".jsonl"),
  });
  cpSync(join(ROOT, "packaging/monitoring"), tree.at("usr/share/muster/monitoring"), { recursive: true });

  const files = tree.files();
  const kib = files.reduce((sum, file) => sum + Math.ceil(statSync(join(tree.root, file)).size / 1024), 0);
  const checksums = files.map((file) => {
    const sum = createHash("md5")
      .update(readFileSync(join(tree.root, file)))
      .digest("hex");
    return `${sum}  ${file}\n`;
  });
  tree.write("DEBIAN/control", control(SOFTWARE_VERSION, architecture, kib));
  tree.write("DEBIAN/md5sums", checksums.join(""));
  tree.write(
    "DEBIAN/conffiles",
    files.flatMap((file) => (file.startsWith("etc/") ? `/${file}\n` : [])).join(""),
  );
  for (const script of ["preinst", "postinst", "prerm", "postrm"])
    tree.copy(`packaging/deb/${script}`, `DEBIAN/${script}`, 0o755);
  tree.normalizeMetadata(time);

  const deb = join(DIST, `muster_${SOFTWARE_VERSION}_${architecture}.deb`);
  run("dpkg-deb", "dpkg", ["--root-owner-group", "-Zxz", "-z2", "--build", tree.root, deb], time);
  writeFileSync(deb.replace(/\.deb$/, ".cdx.json"), billOfMaterials(SOFTWARE_VERSION, packages));
  const startMs = arch === process.arch ? await measureStartupMs(dirname(lib)) : null;
  rmSync(tree.root, { recursive: true });
  return { deb, startMs };
}

/** Returns the last commit's time in epoch seconds. */
function commitTime(): string {
  return execFileSync("git", ["log", "-1", "--format=%ct"], { cwd: ROOT, encoding: "utf8" }).trim();
}

process.umask(0o022);
const { values } = parseArgs({ options: { arch: { type: "string", default: process.arch } } });
try {
  const { deb, startMs } = await build(values.arch);
  const mib = (statSync(deb).size / 1024 ** 2).toFixed(1);
  const start = startMs === null ? "" : `, its agent is ready after ${(startMs / 1000).toFixed(1)} s`;
  process.stdout.write(`${relative(process.cwd(), deb)}: ${mib} MiB${start}\n`);
} catch (error) {
  if (!(error instanceof PackagingError)) throw error;
  process.stderr.write(`package: ${error.message}\n`);
  process.exitCode = 1;
}
