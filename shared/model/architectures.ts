const OCI_NAMES: Readonly<Record<string, string>> = { x64: "amd64", x86_64: "amd64", aarch64: "arm64" };

/** Converts Node's or the kernel's name of a CPU architecture to the one that container images use. */
export const ociArchitectureOf = (name: string): string => OCI_NAMES[name] ?? name;
