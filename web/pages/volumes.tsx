import { nativeRequest } from "#shared/contract/native-request.ts";
import { volumeStateWord } from "#shared/contract/volume-words.ts";
import type { VolumeSummary } from "#shared/contract/volumes.ts";
import { Card, Empty, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { Badge, HostLink, TextWithCode } from "#web/components/small-display-components.tsx";
import { bytes, capitalize, formatList, type Tone } from "#web/data/formatting.ts";
import { useWatched } from "#web/data/query-hooks.ts";

const MIB = 2 ** 20;
const TONES: Readonly<Record<VolumeSummary["state"], Tone>> = {
  creating: "busy",
  two_copies: "good",
  resyncing: "busy",
  one_copy: "warn",
  host_down: "bad",
  lost: "bad",
};

export function Volumes() {
  const query = useWatched(nativeRequest("GET /volumes"));
  return (
    <Page
      title="Volumes"
      about="The files that containers keep. A volume with two copies survives the loss of a host."
    >
      <Loaded read={query}>
        {({ volumes: all }) =>
          all.length === 0 ? (
            <Empty icon="volume" title="No volumes yet">
              To give a container a volume, list it under <code>volumes</code> in a manifest.
            </Empty>
          ) : (
            <Card
              title="All volumes"
              aside={`${all.filter(({ state }) => state === "two_copies").length} of ${all.length} with two copies`}
            >
              <ul class="list">
                {all.map((one) => (
                  <VolumeItem key={one.name} volume={one} />
                ))}
              </ul>
            </Card>
          )
        }
      </Loaded>
    </Page>
  );
}

function VolumeItem({ volume }: { readonly volume: VolumeSummary }) {
  const { name, size_mb, used_mb, grow, host, replica_host, moving_to, users, state } = volume;
  const hosts = Object.entries({ on: host, "replica on": replica_host, "moving to": moving_to });
  const notes = [volume.reason, volume.problem].flatMap((text) => (text ? `${capitalize(text)}.` : []));
  return (
    <Item
      title={name}
      about={
        <>
          {used_mb !== null && `${bytes(used_mb * MIB)} of `}
          {bytes(size_mb * MIB)}
          {grow && ", grows as it fills"}
          {hosts.map(
            ([label, one]) =>
              one && (
                <span key={label}>
                  {` · ${label} `}
                  <HostLink name={one} />
                </span>
              ),
          )}
          {users.length === 0 ? " · not mounted" : ` · used by ${formatList(users)}`}
          {notes.length > 0 && <br />}
          <TextWithCode text={notes.join(" ")} />
        </>
      }
    >
      <Badge tone={state === "one_copy" && volume.replicas === 1 ? "quiet" : TONES[state]}>
        {capitalize(volumeStateWord(volume))}
      </Badge>
    </Item>
  );
}
