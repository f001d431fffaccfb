import { matchesGlob } from "./channel-glob.ts";
import type { SentinelEvent } from "./sentinel-events.ts";
import { BLOCKED_MS, FREE_ATTEMPTS, type Verdict } from "./password-throttle.ts";
import { OK, type Fields, type Protocol, type Reply } from "./resp-encoder.ts";
import { sentinelInfoLines, sentinelCommand, type SentinelView } from "./sentinel-command.ts";

const EMULATED_VERSION = "7.2.0";
/** Limit on one connection's channel subscriptions, and on its pattern subscriptions. */
const SUBSCRIPTIONS_MAX = 64;
/** Limit on the total length of a client's subscribed channels, or patterns. Each event is matched against all. */
const SUBSCRIBED_CHARS_MAX = 2048;

export interface Session {
  readonly id: number;
  readonly protocol: Protocol;
  readonly hasLoggedIn: boolean;
  readonly name: string;
  readonly channels: readonly string[];
  readonly patterns: readonly string[];
}

export interface CommandOutcome {
  readonly session: Session;
  readonly replies: readonly Reply[];
  /** Closes the connection after the replies are sent. */
  readonly ends?: true;
}

export interface SentinelContext extends SentinelView {
  /** Checks a Sentinel client's password. Null if none is required; any password is then accepted. */
  readonly checkPassword: ((text: string) => Verdict) | null;
}

export function newSession(id: number): Session {
  return { id, protocol: 2, hasLoggedIn: false, name: "", channels: [], patterns: [] };
}

type Command = (session: Session, parts: readonly string[], context: SentinelContext) => CommandOutcome;

const replying =
  (reply: (session: Session, parts: readonly string[], context: SentinelContext) => Reply): Command =>
  (session, parts, context) => ({ session, replies: [reply(session, parts, context)] });

const COMMANDS: Readonly<Record<string, Command>> = {
  hello,
  auth: (session, parts, context) => {
    if (parts.length === 0 || parts.length > 2) return refused(session, arityError("auth"));
    const error = loginError(parts.at(-1) ?? "", context);
    return error === null
      ? { session: { ...session, hasLoggedIn: true }, replies: [OK] }
      : refused(session, error);
  },
  ping: replying((session, [text]) => {
    if (isSubscribed(session) && session.protocol === 2) return ["pong", text ?? ""];
    return text ?? { status: "PONG" };
  }),
  quit: (session) => ({ session, replies: [OK], ends: true }),
  client,
  // Some clients send COMMAND, but accept an empty list.
  command: replying(() => []),
  info: replying((_session, parts, context) => info(parts, context)),
  role: replying((_session, _parts, { sets }) => ["sentinel", sets.map(({ name }) => name)]),
  sentinel: replying((_session, parts, context) => sentinelCommand(parts, context)),
  subscribe: subscribing("subscribe", "channels"),
  psubscribe: subscribing("psubscribe", "patterns"),
  unsubscribe: unsubscribing("unsubscribe", "channels"),
  punsubscribe: unsubscribing("punsubscribe", "patterns"),
};

const BEFORE_LOGIN = new Set(["hello", "auth", "quit"]);
const WHILE_SUBSCRIBED = new Set(["ping", "quit", "subscribe", "psubscribe", "unsubscribe", "punsubscribe"]);
/** Words that reveal an HTTP request, which a web page could make a browser send to this port. */
const HTTP_PREFIXES = new Set(["post", "host:"]);

const LOGIN_ERRORS = {
  right: null,
  wrong: "WRONGPASS invalid username-password pair or user is disabled.",
  throttled: `ERR ${FREE_ATTEMPTS} or more wrong passwords from this address; try again in ${BLOCKED_MS / 1000} seconds`,
} as const;

/** Handles one non-empty command from a Sentinel client. */
export function handleCommand(
  session: Session,
  [word = "", ...parts]: readonly string[],
  context: SentinelContext,
): CommandOutcome {
  const name = word.toLowerCase();
  if (HTTP_PREFIXES.has(name)) return { session, replies: [], ends: true };
  if (context.checkPassword !== null && !session.hasLoggedIn && !BEFORE_LOGIN.has(name))
    return refused(session, "NOAUTH Authentication required.");
  const command = Object.hasOwn(COMMANDS, name) ? COMMANDS[name] : undefined;
  if (command === undefined) return refused(session, `ERR unknown command '${word}'`);
  if (session.protocol === 2 && isSubscribed(session) && !WHILE_SUBSCRIBED.has(name))
    return refused(session, `ERR Can't execute '${name}': only (P|S)SUBSCRIBE / PING / QUIT are allowed`);
  return command(session, parts, context);
}

export function messagesFor(
  { channels, patterns }: Session,
  { channel, message }: SentinelEvent,
): readonly Reply[] {
  return [
    ...(channels.includes(channel) ? [{ push: ["message", channel, message] }] : []),
    ...patterns
      .filter((pattern) => matchesGlob(pattern, channel))
      .map((pattern) => ({ push: ["pmessage", pattern, channel, message] })),
  ];
}

export function isSubscribed(session: Session): boolean {
  return subscriptionCount(session) > 0;
}

/** Handles `HELLO [PROTOCOL [AUTH USER PASSWORD] [SETNAME NAME]]`. */
function hello(session: Session, parts: readonly string[], context: SentinelContext): CommandOutcome {
  const [version = String(session.protocol), ...rest] = parts;
  if (version !== "2" && version !== "3") return refused(session, "NOPROTO unsupported protocol version");
  let next: Session = { ...session, protocol: version === "3" ? 3 : 2 };
  while (rest.length > 0) {
    const [option = "", first, second] = rest;
    if (option.toLowerCase() === "auth" && second !== undefined) {
      const error = loginError(second, context);
      if (error !== null) return refused(session, error);
      next = { ...next, hasLoggedIn: true };
      rest.splice(0, 3);
    } else if (option.toLowerCase() === "setname" && first !== undefined) {
      next = { ...next, name: first };
      rest.splice(0, 2);
    } else return refused(session, `ERR Syntax error in HELLO option '${option}'`);
  }
  if (context.checkPassword !== null && !next.hasLoggedIn)
    return refused(session, "NOAUTH HELLO must be called with the client already authenticated");
  const serverInfo: Fields = {
    fields: [
      ["server", "redis"],
      ["version", EMULATED_VERSION],
      ["proto", next.protocol],
      ["id", next.id],
      ["mode", "sentinel"],
      ["modules", []],
    ],
  };
  return { session: next, replies: [serverInfo] };
}

function loginError(password: string, { checkPassword }: SentinelContext): string | null {
  return LOGIN_ERRORS[checkPassword?.(password) ?? "right"];
}

function client(session: Session, [word = "", value = ""]: readonly string[]): CommandOutcome {
  const name = word.toLowerCase();
  if (name === "setname") return { session: { ...session, name: value }, replies: [OK] };
  if (name === "setinfo") return { session, replies: [OK] };
  if (name === "getname") return { session, replies: [session.name] };
  if (name === "id") return { session, replies: [session.id] };
  return refused(session, `ERR unknown subcommand '${word}' of CLIENT`);
}

/** Builds the INFO reply that redis_exporter and StackExchange.Redis read. With no known section given, returns all. */
function info(parts: readonly string[], context: SentinelContext): string {
  const requested = parts.map((part) => part.toLowerCase());
  const sections: Readonly<Record<string, readonly string[]>> = {
    server: [
      `redis_version:${EMULATED_VERSION}`,
      "redis_mode:sentinel",
      `muster_version:${context.version}`,
      `run_id:${context.self.id}`,
      `tcp_port:${context.self.port}`,
    ],
    sentinel: sentinelInfoLines(context),
  };
  const named = Object.entries(sections).filter(([name]) => requested.includes(name));
  return (named.length === 0 ? Object.entries(sections) : named)
    .map(([name, lines]) => [`# ${name[0]?.toUpperCase()}${name.slice(1)}`, ...lines, ""].join("\r\n"))
    .join("\r\n");
}

type Kind = "channels" | "patterns";

function subscribing(word: string, kind: Kind): Command {
  return (session, parts) => {
    if (parts.length === 0) return refused(session, arityError(word));
    const all = [...new Set([...session[kind], ...parts])];
    if (all.length > SUBSCRIPTIONS_MAX) return refused(session, "ERR too many subscriptions");
    if (all.join("").length > SUBSCRIBED_CHARS_MAX)
      return refused(
        session,
        `ERR ${kind} may have ${SUBSCRIBED_CHARS_MAX} characters in total; use shorter ones`,
      );
    return confirmed(session, { word, kind }, parts, (names, part) => [...new Set([...names, part])]);
  };
}

/** Builds an unsubscribe handler. Without arguments, it removes all subscriptions of its kind. */
function unsubscribing(word: string, kind: Kind): Command {
  return (session, parts) => {
    const named = parts.length > 0 ? parts : session[kind];
    if (named.length === 0) return { session, replies: [{ push: [word, null, subscriptionCount(session)] }] };
    return confirmed(session, { word, kind }, named, (names, part) => names.filter((one) => one !== part));
  };
}

function confirmed(
  session: Session,
  { word, kind }: { readonly word: string; readonly kind: Kind },
  parts: readonly string[],
  change: (names: readonly string[], part: string) => readonly string[],
): CommandOutcome {
  const replies: Reply[] = [];
  let now = session;
  for (const part of parts) {
    now = { ...now, [kind]: change(now[kind], part) };
    replies.push({ push: [word, part, subscriptionCount(now)] });
  }
  return { session: now, replies };
}

function subscriptionCount({ channels, patterns }: Session): number {
  return channels.length + patterns.length;
}

function arityError(command: string): string {
  return `ERR wrong number of arguments for '${command}' command`;
}

function refused(session: Session, error: string): CommandOutcome {
  return { session, replies: [{ error }] };
}
