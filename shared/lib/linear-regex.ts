// Matcher for user-supplied regular expressions. JavaScript's engine can backtrack exponentially and block the agent;
// this one is linear in text and pattern, and so has no backreferences or lookaround.
// Source: K. Thompson, "Regular expression search algorithm", 1968; R. Cox, "Regular expression matching: the virtual
// machine approach".

const PATTERN_CHARS_MAX = 256;
const REPEATS_MAX = 64;
const INSTRUCTIONS_MAX = 4096;

/** Cost of compiling and of running one regex instruction, in short-string comparisons. */
const COMPILE_COST = 200;
const RUN_COST = 8;

/** Charges work, in short-string comparisons, against a budget. Throws to abort the work. */
export type ChargeCost = (comparisons: number) => void;

type CharPredicate = (char: string) => boolean;

/** One regex VM instruction; `to` holds instruction indexes. */
type Instruction =
  | { readonly do: "take"; readonly has: CharPredicate }
  | { readonly do: "fork"; to: readonly number[] }
  | { readonly do: "start" | "end" | "found" };

type Emitter = (program: Instruction[]) => void;

/** Compiles a regex into an unanchored search. Null if it is invalid or exceeds the size limits. */
export function compileRegex(
  source: string,
  spend: ChargeCost = () => undefined,
): ((text: string) => boolean) | null {
  if (source.length > PATTERN_CHARS_MAX) return null;
  const parser = new Parser(source);
  const part = parser.parse();
  if (part === null) return null;
  const program: Instruction[] = [];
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

function isFoundIn(program: readonly Instruction[], text: string, count: (steps: number) => void): boolean {
  const chars = Array.from(text);
  count(chars.length);
  let threads = new Set<number>();
  for (let at = 0; at <= chars.length; at += 1) {
    // The regex is unanchored, so a match may start at any position in the text.
    const isFound = addThreads(program, threads, 0, { isStart: at === 0, isEnd: at === chars.length });
    count(threads.size);
    if (isFound) return true;
    const char = chars[at];
    if (char === undefined) break;
    const next = new Set<number>();
    const anchors = { isStart: false, isEnd: at + 1 === chars.length };
    for (const pc of threads) {
      const step = program[pc];
      if (step?.do !== "take" || !step.has(char)) continue;
      if (!addThreads(program, next, pc + 1, anchors)) continue;
      count(next.size);
      return true;
    }
    threads = next;
  }
  return false;
}

/** Adds all regex instructions reachable without consuming a character. Returns true on reaching a match. */
function addThreads(
  program: readonly Instruction[],
  threads: Set<number>,
  from: number,
  anchors: { readonly isStart: boolean; readonly isEnd: boolean },
): boolean {
  const left = [from];
  for (let pc = left.pop(); pc !== undefined; pc = left.pop()) {
    if (threads.has(pc)) continue;
    threads.add(pc);
    const step = program[pc];
    if (step?.do === "found") return true;
    if (step?.do === "fork") left.push(...step.to);
    if ((step?.do === "start" && anchors.isStart) || (step?.do === "end" && anchors.isEnd)) left.push(pc + 1);
  }
  return false;
}

class TooLong extends Error {}

function add(program: Instruction[], step: Instruction): void {
  if (program.length >= INSTRUCTIONS_MAX) throw new TooLong();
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

  parse(): Emitter | null {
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

  #choice(): Emitter | null {
    const parts: Emitter[] = [];
    do {
      const part = this.#sequence();
      if (part === null) return null;
      parts.push(part);
    } while (this.#skip("|"));
    return parts.reduceRight((second, first) => either(first, second));
  }

  #sequence(): Emitter | null {
    const parts: Emitter[] = [];
    for (let char = this.#peek(); char !== undefined && char !== "|" && char !== ")"; char = this.#peek()) {
      const one = this.#atom();
      const repeated = one === null ? null : this.#repeated(one);
      if (repeated === null) return null;
      parts.push(repeated);
    }
    return (program) => {
      for (const part of parts) part(program);
    };
  }

  #atom(): Emitter | null {
    const char = this.#peek() ?? "";
    this.#at += 1;
    if (char === "^" || char === "$")
      return (program) => add(program, { do: char === "^" ? "start" : "end" });
    if (char === "(") {
      if (this.#skip("?") && !this.#skip(":")) return null;
      const part = this.#choice();
      return this.#skip(")") ? part : null;
    }
    const has = char === "[" ? this.#charClass() : char === "\\" ? this.#escaped() : literalOrDot(char);
    return has === null ? null : (program) => add(program, { do: "take", has });
  }

  #repeated(one: Emitter): Emitter | null {
    const counts = this.#quantifier();
    if (counts === null) return null;
    const [min, max] = counts;
    if (min === 1 && max === 1) return one;
    // A lazy quantifier does not affect whether there is a match.
    this.#skip("?");
    const again = this.#peek();
    if (again === "*" || again === "+" || again === "?") return null;
    return (program) => {
      const start = program.length;
      for (let i = 0; i < min; i += 1) {
        one(program);
        // An empty group emits no instructions, so `INSTRUCTIONS_MAX` would never stop its nested repeats.
        if (program.length === start) break;
      }
      if (max === Infinity) loop(program, one);
      else for (let i = min; i < max; i += 1) optional(program, one);
    };
  }

  #quantifier(): readonly [min: number, max: number] | null {
    if (this.#skip("*")) return [0, Infinity];
    if (this.#skip("+")) return [1, Infinity];
    if (this.#skip("?")) return [0, 1];
    const [text, from, comma, to] =
      /^\{(\d{1,3})(,?)(\d{0,3})\}/.exec(this.#chars.slice(this.#at).join("")) ?? [];
    if (text === undefined) return [1, 1];
    this.#at += text.length;
    const min = Number(from);
    const max = comma === "" ? min : to === "" ? Infinity : Number(to);
    return min <= REPEATS_MAX && min <= max && (max <= REPEATS_MAX || max === Infinity) ? [min, max] : null;
  }

  #escaped(): CharPredicate | null {
    const char = this.#peek();
    if (char === undefined) return null;
    this.#at += 1;
    const known = CLASSES[char];
    if (known !== undefined) return (one) => known.test(one);
    const space = SPACES[char];
    if (space !== undefined) return (one) => one === space;
    // Other alphanumeric escapes denote unsupported regex features.
    return /\w/.test(char) ? null : (one) => one === char;
  }

  #charClass(): CharPredicate | null {
    const isNegated = this.#skip("^");
    const parts: CharPredicate[] = [];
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
    return (char) => parts.some((has) => has(char)) !== isNegated;
  }
}

/** Returns the matcher for a regex literal or `.`; null for a misplaced metacharacter. */
function literalOrDot(char: string): CharPredicate | null {
  if (char === ".") return (one) => one !== "\n";
  return "*+?)".includes(char) ? null : (one) => one === char;
}

function either(first: Emitter, second: Emitter): Emitter {
  return (program) => {
    const fork = forkAt(program);
    first(program);
    const jump = forkAt(program);
    fork.to = [...fork.to, program.length];
    second(program);
    jump.to = [program.length];
  };
}

function optional(program: Instruction[], one: Emitter): void {
  const fork = forkAt(program);
  one(program);
  fork.to = [...fork.to, program.length];
}

function loop(program: Instruction[], one: Emitter): void {
  const start = program.length;
  const fork = forkAt(program);
  one(program);
  forkAt(program).to = [start];
  fork.to = [...fork.to, program.length];
}

/** Emits a regex fork instruction whose first branch is the next instruction. */
function forkAt(program: Instruction[]): { to: readonly number[] } {
  const fork = { do: "fork" as const, to: [program.length + 1] as readonly number[] };
  add(program, fork);
  return fork;
}
