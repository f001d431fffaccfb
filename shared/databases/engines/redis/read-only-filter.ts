import type { Login } from "#shared/databases/desired-state.ts";

import { CommandReader } from "#shared/databases/proxy/redis-command-parser.ts";
import { LoginRewriter } from "#shared/databases/proxy/login-rewriter.ts";
import {
  concat,
  REFUSED,
  type Filtered,
  type RequestFilter,
} from "#shared/databases/proxy/request-filter-interface.ts";
import { isTls } from "#shared/databases/proxy/first-request-detector.ts";

/** Commands that change no data. Hard-coded, since the proxy cannot query Redis without a login. */
const READS: ReadonlySet<string> = new Set(
  `auth client command discard echo exec hello info lastsave multi ping quit readonly readwrite reset role script select time unwatch watch
  psubscribe publish pubsub punsubscribe ssubscribe subscribe sunsubscribe unsubscribe eval_ro evalsha_ro fcall_ro
  dbsize dump exists expiretime keys memory object pexpiretime pttl randomkey scan sort_ro touch ttl type
  bitcount bitfield_ro bitpos get getbit getrange lcs mget pfcount strlen substr lindex llen lpos lrange
  geodist geohash geopos georadius_ro georadiusbymember_ro geosearch xinfo xlen xpending xrange xread xrevrange
  hexists hexpiretime hget hgetall hkeys hlen hmget hpexpiretime hpttl hrandfield hscan hstrlen httl hvals
  scard sdiff sinter sintercard sismember smembers smismember srandmember sscan sunion
  zcard zcount zdiff zinter zintercard zlexcount zmscore zrandmember zrange zrangebylex zrangebyscore zrank
  zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion
  json.arrindex json.arrlen json.get json.mget json.objkeys json.objlen json.strlen json.type ft.aggregate ft.info ft.search
  ts.get ts.info ts.mget ts.mrange ts.mrevrange ts.queryindex ts.range ts.revrange bf.exists bf.mexists cf.count cf.exists cf.mexists`.split(
    /\s+/,
  ),
);
/** Matches the start of a script command, which has a read-only form since Redis 7.0. */
const SCRIPT = /^(\*\d+\r\n)\$\d+\r\n(eval|evalsha|fcall)\r\n/i;
const SCRIPT_BYTES_MAX = 32;
/** Buffer limit until a command's name is known. Equals Redis's limit for an inline command. */
const PENDING_BYTES_MAX = 64 * 1024;

const UTF8 = new TextEncoder();

/**
 * Blocks writes to a Redis primary. The application logs in as the read-only variant of its user and may then send
 * anything. Other users get only commands that cannot write. TLS that the operator set up terminates at
 * Redis, so it passes unchanged, including writes.
 */
export class RespFilter implements RequestFilter {
  readonly #logins: LoginRewriter | null;
  readonly #commands = new CommandReader();
  #isTls: boolean | undefined;
  /** The buffered start of a Redis command whose name is incomplete. */
  #pending: Uint8Array = new Uint8Array();
  /** Whether the rest of the current command is forwarded to Redis; null if undecided. */
  #passes: boolean | null = null;

  /** Takes the application's registered login, and the further users that have a read-only variant. */
  constructor(login: Login | null, users?: readonly string[]) {
    this.#logins = login && new LoginRewriter({ login, role: "read", users });
  }

  push(chunk: Uint8Array): Filtered {
    const unchanged = { pieces: [chunk], ends: false };
    this.#isTls ??= isTls(chunk);
    if (this.#isTls) return unchanged;
    const renamed = this.#logins?.push(chunk) ?? unchanged;
    const pieces: Uint8Array[] = [];
    for (const bytes of renamed.pieces) {
      const commands = this.#commands.push(bytes);
      if (commands === null) return { pieces, ends: true };
      let start = 0;
      for (const { name, end } of commands) {
        pieces.push(...this.#filter(name, bytes.subarray(start, end)));
        this.#passes = null;
        start = end;
      }
      const name = this.#commands.incompleteName;
      if (name === null) this.#pending = concat(this.#pending, bytes.subarray(start));
      else pieces.push(...this.#filter(name, bytes.subarray(start)));
    }
    return { pieces, ends: renamed.ends || this.#pending.length > PENDING_BYTES_MAX };
  }

  /** Returns what the read-only filter sends to Redis for the next part of a client's command. */
  #filter(name: string, part: Uint8Array): readonly Uint8Array[] {
    if (this.#passes !== null) return this.#passes ? [part] : [];
    const head = this.#pending.length === 0 ? part : concat(this.#pending, part);
    this.#pending = new Uint8Array();
    this.#passes = this.#logins?.hasOtherUser === false || READS.has(name);
    if (this.#passes) return [head];
    const script = SCRIPT.exec(String.fromCharCode(...head.subarray(0, SCRIPT_BYTES_MAX)));
    if (script === null) return [UTF8.encode(`*1\r\n${bulk(REFUSED)}`)];
    this.#passes = true;
    return [UTF8.encode(`${script[1]}${bulk(`${name}_ro`)}`), head.subarray(script[0].length)];
  }
}

function bulk(ascii: string): string {
  return `$${ascii.length}\r\n${ascii}\r\n`;
}
