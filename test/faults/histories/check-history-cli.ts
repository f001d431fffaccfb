import { loadHistory } from "./history-format.ts";
import { checkHistory } from "./check-history.ts";

// Checks a saved history: `node test/faults/histories/check-history-cli.ts FILE`. Exits with 1 on a consistency violation.

const [path] = process.argv.slice(2);
if (path === undefined) {
  console.error("usage: node test/faults/histories/check-history-cli.ts FILE");
  process.exit(2);
}
const { problems, result } = checkHistory(await loadHistory(path));
for (const problem of problems) console.log(problem);
console.log(JSON.stringify(result));
process.exitCode = problems.length === 0 ? 0 : 1;
