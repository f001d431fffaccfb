// Matcher for user-supplied regular expressions. JavaScript's engine can backtrack exponentially and block the agent;
// this one is linear in text and pattern, and so has no backreferences or lookaround.
// Source: K. Thompson, "Regular expression search algorithm", 1968; R. Cox, "Regular expression matching: the virtual
// machine approach".

const PATTERN_CHARS_MAX = 256;
const REPEATS_MAX = 64;
const STEPS_MAX = 4096;

/** Cost of compiling and of running one instruction, in short-string comparisons. */
const COMPILE_COST = 200;
const RUN_COST = 8;

/** Charges work, in short-string comparisons, against a budget. Throws to abort the work. */
export type Spend = (comparisons: number) => void;

type Has = (char: string) => boolean;

/** One regex VM instruction; `to` holds instruction indexes. */
type Step =
  | { readonly do: "take"; readonly has: Has }
  | { readonly do: "fork"; to: readonly number[] }
  | { readonly do: "start" | "end" | "found" };

type Part = (program: Step[]) => void;

/** Compiles a pattern into an unanchored search. Null if it is invalid or exceeds the size limits. */
export function patternOf(
  source: string,
  spend: Spend = () => undefined,
): ((text: string) => boolean) | null {
  if (source.length > PATTERN_CHARS_MAX) return null;
  const parser = new Parser(source);
  const part = parser.parse();
  if (part === null) return null;
  const program: Step[] = [];
  try {
    part(program);
  } catch (error) {
    if (error instanceof TooLong) return null;
    throw error;
  }
  program.push({ do: "found" });
  spend((source.length + program.length) * COMPILE_COST);
  // A character class is one instruction but takes time proportional to its length.
  const stepCost = RUN_COST + parser.longestClass;
  return (text) => isFoundIn(program, text, (steps) => spend(steps * stepCost));
}

function isFoundIn(program: readonly Step[], text: string, count: (steps: number) => void): boolean {
  const chars = Array.from(text);
  count(chars.length);
  let places = new Set<number>();
  for (let at = 0; at <= chars.length; at += 1) {
    // A match may start at any position.
    const isFound = follow(program, places, 0, { isStart: at === 0, isEnd: at === chars.length });
    count(places.size);
    if (isFound) return true;
    const char = chars[at];
    if (char === undefined) break;
    const next = new Set<number>();
    const around = { isStart: false, isEnd: at + 1 === chars.length };
    for (const place of places) {
      const step = program[place];
      if (step?.do !== "take" || !step.has(char)) continue;
      if (!follow(program, next, place + 1, around)) continue;
      count(next.size);
      return true;
    }
    places = next;
  }
  return false;
}

/** Adds all instructions reachable without consuming a character. Returns true on reaching a match. */
function follow(
  program: readonly Step[],
  places: Set<number>,
  from: number,
  around: { readonly isStart: boolean; readonly isEnd: boolean },
): boolean {
  const left = [from];
  for (let place = left.pop(); place !== undefined; place = left.pop()) {
    if (places.has(place)) continue;
    places.add(place);
    const step = program[place];
    if (step?.do === "found") return true;
    if (step?.do === "fork") left.push(...step.to);
    if ((step?.do === "start" && around.isStart) || (step?.do === "end" && around.isEnd))
      left.push(place + 1);
  }
  return false;
}

class TooLong extends Error {}

function add(program: Step[], step: Step): void {
  if (program.length >= STEPS_MAX) throw new TooLong();
  program.push(step);
}

const CLASSES: Readonly<Record<string, RegExp>> = {
  d: /\d/,
  D: /\D/,
  w: /\w/,
  W: /\W/,
  s: /\s/,
  S: /\S/,
};
const SPACES: Readonly<Record<string, string>> = { n: "\n", t: "\t", r: "\r" };

/** Recursive descent regex parser. Methods return null on a syntax error. */
class Parser {
  longestClass = 0;
  readonly #chars: readonly string[];
  #at = 0;

  constructor(source: string) {
    this.#chars = Array.from(source);
  }

  parse(): Part | null {
    const part = this.#choice();
    return this.#at === this.#chars.length ? part : null;
  }

  #peek(): string | undefined {
    return this.#chars[this.#at];
  }

  #skip(char: string): boolean {
    if (this.#peek() !== char) return false;
    this.#at += 1;
    return true;
  }

  #choice(): Part | null {
    const parts: Part[] = [];
    do {
      const part = this.#sequence();
      if (part === null) return null;
      parts.push(part);
    } while (this.#skip("|"));
    return parts.reduceRight((second, first) => either(first, second));
  }

  #sequence(): Part | null {
    const parts: Part[] = [];
    for (let char = this.#peek(); char !== undefined && char !== "|" && char !== ")"; char = this.#peek()) {
      const one = this.#one();
      const repeated = one === null ? null : this.#repeated(one);
      if (repeated === null) return null;
      parts.push(repeated);
    }
    return (program) => {
      for (const part of parts) part(program);
    };
  }

  #one(): Part | null {
    const char = this.#peek() ?? "";
    this.#at += 1;
    if (char === "^" || char === "$")
      return (program) => add(program, { do: char === "^" ? "start" : "end" });
    if (char === "(") {
      if (this.#skip("?") && !this.#skip(":")) return null;
      const part = this.#choice();
      return this.#skip(")") ? part : null;
    }
    const has = char === "[" ? this.#set() : char === "\\" ? this.#escaped() : plain(char);
    return has === null ? null : (program) => add(program, { do: "take", has });
  }

  #repeated(one: Part): Part | null {
    const counts = this.#counts();
    if (counts === null) return null;
    const [least, most] = counts;
    if (least === 1 && most === 1) return one;
    // A lazy quantifier does not affect whether there is a match.
    this.#skip("?");
    const again = this.#peek();
    if (again === "*" || again === "+" || again === "?") return null;
    return (program) => {
      const start = program.length;
      for (let i = 0; i < least; i += 1) {
        one(program);
        // An empty group emits no instructions, so `INSTRUCTIONS_MAX` would never stop its nested repeats.
        if (program.length === start) break;
      }
      if (most === Infinity) loop(program, one);
      else for (let i = least; i < most; i += 1) optional(program, one);
    };
  }

  #counts(): readonly [least: number, most: number] | null {
    if (this.#skip("*")) return [0, Infinity];
    if (this.#skip("+")) return [1, Infinity];
    if (this.#skip("?")) return [0, 1];
    const [text, from, comma, to] =
      /^\{(\d{1,3})(,?)(\d{0,3})\}/.exec(this.#chars.slice(this.#at).join("")) ?? [];
    if (text === undefined) return [1, 1];
    this.#at += text.length;
    const least = Number(from);
    const most = comma === "" ? least : to === "" ? Infinity : Number(to);
    return least <= REPEATS_MAX && least <= most && (most <= REPEATS_MAX || most === Infinity)
      ? [least, most]
      : null;
  }

  #escaped(): Has | null {
    const char = this.#peek();
    if (char === undefined) return null;
    this.#at += 1;
    const known = CLASSES[char];
    if (known !== undefined) return (one) => known.test(one);
    const space = SPACES[char];
    if (space !== undefined) return (one) => one === space;
    // Other alphanumeric escapes denote unsupported features.
    return /\w/.test(char) ? null : (one) => one === char;
  }

  #set(): Has | null {
    const isNot = this.#skip("^");
    const parts: Has[] = [];
    for (let first = true; first || this.#peek() !== "]"; first = false) {
      const from = this.#peek();
      if (from === undefined) return null;
      this.#at += 1;
      const to = this.#chars[this.#at + 1];
      if (from === "\\") {
        const part = this.#escaped();
        if (part === null) return null;
        parts.push(part);
      } else if (this.#peek() === "-" && to !== undefined && to !== "]") {
        this.#at += 2;
        if (to < from) return null;
        parts.push((char) => from <= char && char <= to);
      } else parts.push((char) => char === from);
    }
    this.#at += 1;
    this.longestClass = Math.max(this.longestClass, parts.length);
    return (char) => parts.some((has) => has(char)) !== isNot;
  }
}

/** Returns the matcher for a literal or `.`; null for a misplaced metacharacter. */
function plain(char: string): Has | null {
  if (char === ".") return (one) => one !== "\n";
  return "*+?)".includes(char) ? null : (one) => one === char;
}

function either(first: Part, second: Part): Part {
  return (program) => {
    const fork = forkAt(program);
    first(program);
    const over = forkAt(program);
    fork.to = [...fork.to, program.length];
    second(program);
    over.to = [program.length];
  };
}

function optional(program: Step[], one: Part): void {
  const fork = forkAt(program);
  one(program);
  fork.to = [...fork.to, program.length];
}

function loop(program: Step[], one: Part): void {
  const start = program.length;
  const fork = forkAt(program);
  one(program);
  forkAt(program).to = [start];
  fork.to = [...fork.to, program.length];
}

/** Emits a fork whose first branch is the next instruction. */
function forkAt(program: Step[]): { to: readonly number[] } {
  const fork = { do: "fork" as const, to: [program.length + 1] as readonly number[] };
  add(program, fork);
  return fork;
}
