// Rewords the node's messages for this page. The node writes them for the command line, so they may
// name a flag. Every text from a node passes `reword` before it is shown.

/** Patterns with their replacements, which name the controls of this page. The general ones come last. */
const REWORDINGS = [
  // The Embed view.
  [/--keep-metadata=false removes (it|them)/g, "tick “Remove the camera data” to remove $1"],
  // The Mark view.
  [/--format webp or --format jpeg gives/g, "the Format WebP or JPEG gives"],
  [/(?:add|use) --background (white|black)/g, "set Background to “Fill with $1”"],
  [/--background removes/g, "a filled Background removes"],
  [/use --format webp/g, "set Format to WebP"],
  [/use --format png, or an original/g, "set Format to PNG, or use an original"],
  [/use --format png/g, "set Format to PNG"],
  [/--keep-metadata keeps it/g, "tick “Keep the GPS position” to keep it"],
  // The Trace view.
  [/pass --original/g, "add the original"],
  // Commands of other programs.
  [/convert it with `[^`]*`/g, "convert it to PNG or JPEG first"],
  [/recover what is left with `[^`]*`/g, "recover what is left with an image editor"],
  // The settings of a node.
  [/\(--remote-admin\)/g, "(remote administration is switched on)"],
  [/with --tokens or --remote-admin/g, "with access tokens or remote administration"],
  [/--tokens\b/g, "access tokens"],
  [/with --open\b/g, "with the setting open"],
  [/\bits --peers are\b/g, "its peers are"],
  [/\bits --peers\b/g, "its peers"],
  [/(?<=\s)--peers\b/g, "the list of peers"],
  [/--secret-file\b/g, "secret file"],
  [/\bhas --id\b/g, "has the name"],
  // Any other command or flag. A command would be wrong without its flags, so all of it is replaced.
  [/`stegcluster [^`]*\s--[a-z][^`]*`/g, "the command that RUNBOOK.md describes"],
  [/(?<=^|[\s(`])--([a-z][a-z-]*)/g, (_, flag) => `the setting “${flag.replaceAll("-", " ")}”`],
];

/** Returns `text` without command-line flags. */
export const reword = (text) => REWORDINGS.reduce((reworded, [pattern, replacement]) => reworded.replace(pattern, replacement), text);
