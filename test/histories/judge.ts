import { loadHistory } from "./history.ts";
import { checkHistory } from "./verdict.ts";

// Checks a saved history: `node test/histories/judge.ts FILE`. Exits with 1 on a consistency violation.

const [path] = process.argv.slice(2);
if (path === undefined) {
  console.error("usage: node test/histories/judge.ts FILE");
  process.exit(2);
}
const { problems, result } = checkHistory(await loadHistory(path));
for (const problem of problems) console.log(problem);
console.log(JSON.stringify(result));
process.exitCode = problems.length === 0 ? 0 : 1;
