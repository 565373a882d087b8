// Divides the response of a trace into findings, one for each image in the traced file. This module
// does not use the document. Start at `findings`.

/**
 * @typedef {object} Finding
 * @property {object[]} images the located images: usually one, none if only a record or a lead is
 *   known, and several if a copy was marked again.
 * @property {object[]} records the proved copies, the first recipient first.
 * @property {object[]} leads what is not proved about this image.
 */

export const isParent = (parent, child) => child.mark?.parents?.some(({ id }) => id === parent.mark?.id) ?? false;

/** Returns the findings: first the proved ones, then other located images, then the remaining leads. */
export function findings({ records, images, leads }) {
  const all = provedFindings(records, images);
  for (const image of images) {
    if (!all.some((finding) => finding.images.includes(image))) all.push({ images: [image], records: [], leads: [] });
  }
  for (const lead of leads) {
    const digest = lead.record?.cover_sha256;
    const isAbout = (finding) => finding.images.some((image) => image.original_sha256 === digest) || finding.leads.some((other) => other.record?.cover_sha256 === digest);
    // If the file shows an image twice, a lead is more likely about the one without a name.
    const finding = digest && all.findLast(isAbout);
    if (finding) finding.leads.push(lead);
    else all.push({ images: [], records: [], leads: [lead] });
  }
  return all;
}

/** Groups the named records by image. A copy that was marked again stays with its parent. */
function provedFindings(records, images) {
  let all = [];
  for (const record of records) {
    const naming = images.filter(({ scores }) => scores.some((score) => score.named && score.record === record.id));
    // An exact file is proved by its digest, even if its score is too low.
    const own = naming.length ? naming : images.filter((image) => record.mark && image.original_sha256 === record.cover_sha256);
    const related = all.filter((finding) => own.some((image) => finding.images.includes(image)) || finding.records.some((other) => isParent(other, record)));
    const joined = {
      images: [...new Set([...related.flatMap((finding) => finding.images), ...own])],
      records: [...related.flatMap((finding) => finding.records), record],
      leads: [],
    };
    const position = related.length ? all.indexOf(related[0]) : all.length;
    all = all.filter((finding) => !related.includes(finding));
    all.splice(position, 0, joined);
  }
  return all;
}
