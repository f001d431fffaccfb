// QEMU's CPU models for new VMs. None has TSX, which microcode updates remove.

const NEHALEM = "popcnt sse4_1 sse4_2 ssse3";
const WESTMERE = `${NEHALEM} aes pclmulqdq`;
const SANDY_BRIDGE = `${WESTMERE} avx rdtscp xsave xsaveopt`;
const IVY_BRIDGE = `${SANDY_BRIDGE} erms f16c fsgsbase rdrand smep`;
const HASWELL = `${IVY_BRIDGE} abm avx2 bmi1 bmi2 fma ibrs invpcid movbe pcid`;
const BROADWELL = `${HASWELL} 3dnowprefetch adx rdseed smap`;
const SKYLAKE = `${BROADWELL} xgetbv1 xsavec`;
const SKYLAKE_SERVER = `${SKYLAKE} avx512bw avx512cd avx512dq avx512f avx512vl clwb pdpe1gb pku`;
const CASCADE_LAKE = `${SKYLAKE_SERVER} avx512_vnni clflushopt ibrs_enhanced ssbd`;
const ICE_LAKE = `${CASCADE_LAKE} avx512_bitalg avx512_vbmi2 avx512_vpopcntdq avx512vbmi gfni la57 umip vaes vpclmulqdq wbnoinvd`;
const EPYC = `${SANDY_BRIDGE} 3dnowprefetch abm adx avx2 bmi1 bmi2 clflushopt f16c fma fsgsbase ibpb misalignsse movbe pdpe1gb rdrand rdseed sha_ni smap smep sse4a xgetbv1 xsavec`;
const ROME = `${EPYC} clwb clzero perfctr_core rdpid stibp umip wbnoinvd xsaveerptr xsaves`;
const MILAN = `${ROME} erms fsrm ibrs invpcid pcid pku ssbd`;

/** The flags in /proc/cpuinfo that a host needs for each CPU model, best model first. */
export const CPU_MODELS: ReadonlyMap<string, readonly string[]> = new Map(
  Object.entries({
    "EPYC-Milan": MILAN,
    "EPYC-Rome": ROME,
    "Icelake-Server-noTSX": ICE_LAKE,
    "Cascadelake-Server-noTSX": CASCADE_LAKE,
    "Skylake-Server-noTSX-IBRS": SKYLAKE_SERVER,
    "EPYC-IBPB": EPYC,
    "Skylake-Client-noTSX-IBRS": SKYLAKE,
    "Broadwell-noTSX-IBRS": BROADWELL,
    "Haswell-noTSX-IBRS": HASWELL,
    IvyBridge: IVY_BRIDGE,
    SandyBridge: SANDY_BRIDGE,
    Westmere: WESTMERE,
    Nehalem: NEHALEM,
  }).map(([model, flags]) => [model, flags.split(" ")]),
);

/** The CPU models that QEMU emulates in full. */
export const EMULATED_CPU_MODELS = ["Westmere", "Nehalem"];

/** Returns the CPU models that KVM provides on a host with these CPU flags, best first. */
export function cpuModelsFor(flags: readonly string[]): string[] {
  return [...CPU_MODELS].flatMap(([model, needed]) =>
    needed.every((one) => flags.includes(one)) ? model : [],
  );
}
