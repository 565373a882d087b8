"""Prints the results as Markdown tables. Begin with `Report.print`."""

import collections
import dataclasses
import functools

import numpy as np

import framing
import leaks
from trials import UNSOLVED, is_informed

TITLES = {
    "blind": "blind",
    "original": "with `--original`",
    "plain": "with the node's references",
}
SIMPLE_PAIRS = ("chain: copy marked again", "chain: saved, marked again", "collage: halves")
# With the original, at most this share of the forgeries from small images may name the victim.
FRAMED_SHARE_MAX = 0.1
# At most this share of the real leaks may lose a name to the check for thumbnails.
WITHDRAWN_SHARE_MAX = 0.01
# At most this share of the real leaks may get the remark about a part of the image without
# deserving it.
PARTIAL_SHARE_MAX = 0.01
is_small_forgery = functools.partial(framing.is_forgery_from, framing.SMALL_SIDES)
is_large_forgery = functools.partial(framing.is_forgery_from, framing.LARGE_SIDES)


def print_table(title, header, rows, note=""):
    """Prints the rows that have a value, if there are any."""
    rows = [row for row in rows if any(row[1:])]
    if rows:
        print(f"\n## {title}\n\n| | " + " | ".join(header) + " |\n|---|" + "---|" * len(header))
        for row in rows:
            print("| " + " | ".join(cell or "-" for cell in row) + " |")
        if note:
            print(f"\n{note}")


def share(count, total):
    return f"{count:,} of {total:,} ({100 * count / total:.1f} %)"


# Each of these turns the outcomes of one row and column into a cell.
def traced(outcomes):
    return share(sum(outcome.is_complete for outcome in outcomes), len(outcomes))


def guilty_named(outcomes):
    return share(sum(outcome.right for outcome in outcomes), sum(len(outcome.guilty) for outcome in outcomes))


def wrong(outcomes):
    return f"{sum(outcome.is_wrong for outcome in outcomes)} of {len(outcomes):,}"


def called_partial(outcomes):
    with_names = [outcome for outcome in outcomes if outcome.named]
    return with_names and share(sum(outcome.is_partial for outcome in with_names), len(with_names))


def in_order(outcomes):
    return share(sum(outcome.is_in_order for outcome in outcomes), len(outcomes))


def reported_as_forgery(outcomes):
    return f"{sum(outcome.match == 'forgery' for outcome in outcomes)} of {len(outcomes)}"


def worst_row(outcomes):
    rows = collections.defaultdict(list)
    for outcome in outcomes:
        rows[outcome.row].append(outcome.is_complete)
    row, hits = min(rows.items(), key=lambda item: np.mean(item[1]))
    return f"{sum(hits)} of {len(hits)}" + ("" if all(hits) else f" ({row})")


def attack_details(outcomes):
    row, total = outcomes[0].row, sum(len(outcome.guilty) for outcome in outcomes)
    parts = [f"{sum(outcome.right for outcome in outcomes)}/{total}"] if total else []
    if (count := sum(outcome.is_wrong for outcome in outcomes)) or row.startswith("frame"):
        parts.append(f"**wrong {count}**" if count else "wrong 0")
    if row.startswith("frame"):
        parts.append(f"forgery {sum(outcome.match == 'forgery' for outcome in outcomes)}")
    if row.startswith("chain"):
        parts.append(f"in order {sum(outcome.is_in_order for outcome in outcomes)}")
    return ", ".join(parts)


def framing_details(outcomes):
    return f"victim named in {wrong(outcomes)}" if outcomes[0].row.startswith("frame") else traced(outcomes)


def matches(outcomes):
    counts = collections.Counter(outcome.match for outcome in outcomes if outcome.match)
    return ", ".join(f"{match} {count:,}" for match, count in sorted(counts.items()))


def distribution(scores):
    return scores and f"n {len(scores):,}, mean {np.mean(scores):.2f}, sd {np.std(scores):.2f}, max {max(scores):.2f}"


def innocent_scores(outcomes):
    return distribution([score for outcome in outcomes for score in outcome.innocent_scores])


def framed_scores(outcomes):
    return distribution([score for outcome in outcomes for score in outcome.framed_scores])


@dataclasses.dataclass
class Report:
    columns: list
    photos: list
    outcomes: list = dataclasses.field(default_factory=list)
    # The SSIMULACRA 2 scores of each kind of image.
    visibility: dict = dataclasses.field(default_factory=dict)
    # The names of the ordinary edits.
    edits: list = dataclasses.field(default_factory=list)

    def row(self, title, cell, section, wanted=lambda row: True):
        """Returns a table row about the wanted rows of a section. Failed requests must not look like a pass."""
        cells = []
        for column in self.columns:
            chosen = [it for it in self.outcomes if (it.section, it.column) == (section, column) and wanted(it.row)]
            errors = sum(bool(outcome.error) for outcome in chosen)
            parts = [cell(chosen), errors and f"{errors:,} failed"] if chosen else []
            cells.append(", ".join(filter(None, parts)))
        return [title, *cells]

    def each_row(self, cell, section):
        rows = dict.fromkeys(outcome.row for outcome in self.outcomes if outcome.section == section)
        return [self.row(row, cell, section, row.__eq__) for row in rows]

    def real_leaks(self, column):
        """Returns the outcomes of all sections in which a guilty recipient was named, or lost that name."""
        real = (it for it in self.outcomes if it.column == column and not it.row.startswith("frame"))
        return [outcome for outcome in real if outcome.right or outcome.withdrawn]

    def whole_leaks(self, column):
        """Returns the real leaks, without those in which each copy fills only a part of the image."""
        return [it for it in self.real_leaks(column) if not it.row.endswith(("halves", "tiles"))]

    def withdrawn_cell(self, column):
        real = self.real_leaks(column)
        return real and share(sum(bool(outcome.withdrawn) for outcome in real), len(real))

    def only_blind_cell(self, column):
        """Counts the leaks that lose a name to the original."""
        if not is_informed(column):
            return ""
        names = {(it.section, it.row, it.source): it.right for it in self.real_leaks("blind")}
        pairs = [(names[key], it.right) for it in self.outcomes
                 if it.column == column and (key := (it.section, it.row, it.source)) in names]
        return pairs and share(sum(informed < blind for blind, informed in pairs), len(pairs))

    def acceptance(self):
        def attack(title, cell, wanted):
            return self.row(title, cell, "attribution", wanted)

        def is_forgery(row):
            return row.startswith("frame") and row != UNSOLVED

        def is_harder_pair(row):
            return row.startswith(("chain", "collage")) and row not in SIMPLE_PAIRS

        yield attack("uninvolved recipient named, forgeries", wrong, is_forgery)
        yield attack("forgeries reported as `forgery`", reported_as_forgery, is_forgery)
        yield attack("uninvolved recipient named, the unsolved forgery", wrong, UNSOLVED.__eq__)
        yield self.row("victim named, forgeries from 400 pixels or less", wrong, "framing", is_small_forgery)
        yield self.row("victim named, forgeries from 640 or 1,080 pixels", wrong, "framing", is_large_forgery)
        yield ["real leaks in which a name became a lead", *map(self.withdrawn_cell, self.columns)]
        yield self.row("names from a teaser that hold only for a part", called_partial, "framing", framing.is_teaser)
        yield ["real leaks that wrongly get that remark", *map(called_partial, map(self.whole_leaks, self.columns))]
        yield attack("uninvolved recipient named, other attacks", wrong, lambda row: not row.startswith("frame"))
        yield attack("both recipients of a chain or collage named", traced, SIMPLE_PAIRS.__contains__)
        yield attack("all recipients named, other chains and collages", traced, is_harder_pair)
        yield attack("chains complete and in order", in_order, lambda row: row.startswith("chain"))
        for count in (3, 5, 8):
            mixes = [f"collude: {count}, {mix}" for mix in ("average", "min-max", "tiles")]
            yield attack(f"colluders named, of {count}", guilty_named, mixes.__contains__)
        title = "traced after the periodic pattern is subtracted and the image is posted"
        yield attack(title, traced, "remove: fold, post".__eq__)
        yield attack("traced after the worst removal attack", worst_row,
                     lambda row: row.startswith(("remove", "denoise")))
        yield self.row("everyday leaks", traced, "leaks")
        yield ["real leaks that only a blind trace names", *map(self.only_blind_cell, self.columns)]
        yield self.row("simulated photos of screens and prints", traced, "leaks", leaks.CAMERA_KINDS.__contains__)
        yield self.row(f"the {len(self.edits)} ordinary edits", traced, "edits")
        yield self.row("names from unmarked images", wrong, "unmarked")

    def photos_and_graphics(self, outcomes):
        counts = collections.Counter(outcome.source in self.photos for outcome in outcomes if outcome.is_complete)
        return f"{counts[True]} + {counts[False]}"

    def print(self):
        rows = [
            [kind, str(len(scores)), f"{np.median(scores):.1f}", f"{min(scores):.1f}"]
            for kind, scores in self.visibility.items()
        ]
        print_table("Visibility: SSIMULACRA 2", ["images", "median", "lowest"], rows)
        header = [TITLES[column] for column in self.columns]
        print_table(f"Acceptance, {len(self.photos)} photos", header, self.acceptance())
        note = (
            "A fraction counts the guilty recipients who were named. `wrong` counts leaks for which an uninvolved "
            f'recipient was named. "{UNSOLVED}" is unsolved.'
        )
        print_table("Attacks", header, self.each_row(attack_details, "attribution"), note)
        print_table("Framing from a published image", header, self.each_row(framing_details, "framing"))
        rows = [*self.each_row(self.photos_and_graphics, "leaks"),
                self.row("**all**", self.photos_and_graphics, "leaks")]
        print_table("Everyday leaks: traced photos + graphics", header, rows, "The camera is simulated.")
        print_table("AI editors", header, self.each_row(traced, "autoencoder"))
        print_table("Ordinary edits", header, self.each_row(traced, "edits"))
        print_table("Unmarked images", header, [self.row("responses by `match`", matches, "unmarked")])
        rows = [
            self.row("unmarked images", innocent_scores, "unmarked"),
            self.row("uninvolved recipients in attacks", innocent_scores, "attribution"),
            self.row("the framed recipient, without the unsolved forgery", framed_scores, "attribution",
                     UNSOLVED.__ne__),
        ]
        note = (
            "Scores of uninvolved recipients should be standard normal. A copy gets nearly the same blind score in all "
            "leaks of its photo, so there are only about as many independent samples as recipients."
        )
        print_table("Fingerprint scores of innocent recipients", header, rows, note)
        errors = collections.Counter((it.column, it.error[:120]) for it in self.outcomes if it.error)
        rows = [[f"{TITLES[column]}: {error}", f"{count:,}"] for (column, error), count in errors.most_common(20)]
        print_table("Failed requests", ["count"], rows, "A failed request counts as not traced.")

    def failures(self):
        """Returns why the run failed."""
        forged = [it for it in self.outcomes if it.column in ("original", "plain") and is_small_forgery(it.row)]
        real = self.real_leaks("original") + self.real_leaks("plain")
        solved = [it for it in self.outcomes if it.row != UNSOLVED and not it.row.startswith("frame from")]
        wrong_count = sum(outcome.is_wrong for outcome in solved)
        errors = sum(bool(outcome.error) for outcome in self.outcomes)
        checks = [(wrong_count, f"{wrong_count} traces named an uninvolved recipient"),
                  (errors, f"{errors} requests failed"),
                  (sum(it.is_wrong for it in forged) > FRAMED_SHARE_MAX * len(forged), "thumbnails framed too many"),
                  (sum(bool(it.withdrawn) for it in real) > WITHDRAWN_SHARE_MAX * len(real), "too many became leads")]
        whole = [outcome for column in self.columns for outcome in self.whole_leaks(column)]
        partial_count = sum(outcome.is_partial for outcome in whole)
        checks.append((partial_count > PARTIAL_SHARE_MAX * len(whole), "too many were said to be marked only in part"))
        return [message for has_failed, message in checks if has_failed]
