import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";

/** For each Redis client library: its interpreter, test script, and arguments that check it is installed. */
const PROGRAMS = {
  ioredis: [process.execPath, "ioredis.js", ["-e", "import('ioredis')"]],
  "node-redis": [process.execPath, "node-redis.js", ["-e", "import('redis')"]],
  "redis-py": ["/usr/bin/python3", "redis-py.py", ["-c", "import redis.sentinel"]],
  "redis-rb": ["ruby", "redis-rb.rb", ["-e", "require 'redis'"]],
  predis: ["php", "predis.php", ["-r", "exit((int) !stream_resolve_include_path('Predis/Autoloader.php'));"]],
  phpredis: ["php", "phpredis.php", ["-r", "exit(class_exists('RedisSentinel') ? 0 : 1);"]],
} as const;

export type RedisClientName = keyof typeof PROGRAMS;

/** Returns the installed Redis clients and logs the missing ones. `.ci/setup` and `npm ci` install all. */
export function installedClients(): readonly RedisClientName[] {
  const names = Object.keys(PROGRAMS) as RedisClientName[];
  const installed = names.filter((name) => {
    const [program, , probe] = PROGRAMS[name];
    return spawnSync(program, probe, { cwd: import.meta.dirname }).status === 0;
  });
  const missing = names.filter((name) => !installed.includes(name));
  if (missing.length > 0) console.log(`not tried, as they are not installed: ${missing.join(", ")}`);
  return installed;
}

/** A process that uses one Redis client library to write continuously to the primary found through Sentinel. */
export class RedisClientApp implements AsyncDisposable {
  readonly name: RedisClientName;
  /** Acknowledgment time of each write, in milliseconds since the epoch. */
  readonly written: number[] = [];
  stderrTail = "";
  readonly #child;

  constructor(name: RedisClientName, args: readonly string[]) {
    const [program, file] = PROGRAMS[name];
    this.name = name;
    this.#child = spawn(program, [file, ...args], {
      cwd: import.meta.dirname,
      stdio: ["ignore", "pipe", "pipe"],
    });
    createInterface({ input: this.#child.stdout }).on("line", (line) => this.written.push(Number(line)));
    this.#child.stderr.on("data", (text) => {
      this.stderrTail = `${this.stderrTail}${String(text)}`.slice(-2000);
    });
  }

  /** Returns the longest gap between writes that ended after `sinceMs`, in milliseconds. */
  longestPause(sinceMs: number): number {
    const first = this.written.findIndex((at) => at >= sinceMs);
    const times = first === -1 ? [] : this.written.slice(Math.max(0, first - 1));
    return Math.max(0, ...times.slice(1).map((at, n) => at - (times[n] ?? at)));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#child.exitCode !== null || this.#child.signalCode !== null) return;
    const ended = once(this.#child, "exit");
    this.#child.kill("SIGKILL");
    await ended;
  }
}
