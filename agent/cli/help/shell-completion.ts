import { Argument, type Command } from "commander";

// Completion scripts are generated from the command definitions, so they cannot go stale. Bash and zsh load them inside
// a function, so the word table must be declared global.

/** Registers `muster completion`, for installations that lack the packaged completion files. */
export function completionCommand(program: Command): void {
  program
    .command("completion")
    .description("print a shell completion script")
    .addHelpText("after", "\nTo enable completion in this shell: source <(muster completion bash)")
    .addArgument(new Argument("<shell>").choices(["bash", "zsh"]))
    .action((shell: string) => {
      const zsh = (): string => zshCompletion(program).replace(/^_muster "\$@"$/m, "compdef _muster muster");
      process.stdout.write(shell === "bash" ? bashCompletion(program) : zsh());
    });
}

export function bashCompletion(muster: Command): string {
  return `# bash completion for muster
declare -gA _muster_words=(
${wordsOf(muster)}
)
_muster() {
	local at="muster" word
	for word in "\${COMP_WORDS[@]:1:COMP_CWORD-1}"; do
		[ -z "\${_muster_words[$at $word]+x}" ] || at="$at $word"
	done
	mapfile -t COMPREPLY < <(compgen -W "\${_muster_words[$at]}" -- "\${COMP_WORDS[COMP_CWORD]}")
}
complete -o default -F _muster muster
`;
}

export function zshCompletion(muster: Command): string {
  return `#compdef muster
typeset -gA _muster_words=(
${wordsOf(muster)}
)
_muster() {
	local at="muster" word
	for word in \${words[2,CURRENT-1]}; do
		(( \${+_muster_words[$at $word]} )) && at="$at $word"
	done
	compadd -- \${=_muster_words[$at]} || _files
}
_muster "$@"
`;
}

/** Lists subcommands and flags as bash and zsh array entries: `["muster zones"]="list create --json"`. */
function wordsOf(muster: Command): string {
  const lines: string[] = [];
  const visit = (command: Command, path: readonly string[]): void => {
    const words = [
      ...command.commands.map((child) => child.name()),
      ...command.options.flatMap(({ long }) => (long === undefined ? [] : [long])),
    ];
    lines.push(`\t["${path.join(" ")}"]="${words.join(" ")}"`);
    for (const child of command.commands) visit(child, [...path, child.name()]);
  };
  visit(muster, ["muster"]);
  return lines.join("\n");
}
