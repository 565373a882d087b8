# shellcheck shell=bash
# shellcheck disable=SC2154 # the caller sets `photo`
# The checks that the tests of the container and of the Debian package share. The caller defines the
# function or command `stegcluster`, sets `photo` to a HEIC file, and sets `manual` to
# docs/operate.md. Files go to the working directory.

step() { printf '\n== %s\n' "$*"; }
fail() { echo "FAILED: $*" >&2; exit 1; }

AWAIT_S=120

# Repeats a command until it succeeds. The first argument names the condition.
await() {
  local condition=$1
  local deadline=$((SECONDS + AWAIT_S))
  local output
  shift
  until output=$("$@" 2>&1); do
    [ $SECONDS -lt $deadline ] || fail "timeout while waiting until $condition: $output"
    sleep 0.2
  done
}

# Compares a value with the expected one: expect SUBJECT ACTUAL EXPECTED.
expect() {
  [ "$2" = "$3" ] || fail "$1 is '$2', not '$3'"
  echo "$1: $2"
}

# Prints the first code block of a section of the manual: documented TITLE LANGUAGE.
documented() {
  awk -v title="$1" -v fence='```'"$2" '
    is_inside && /^```$/ { exit }
    is_inside { print; found = 1; next }
    /^#+ / { sub(/^#+ /, ""); is_wanted = $0 == title }
    is_wanted && $0 == fence { is_inside = 1 }
    END { exit !found }' "$manual" || fail "the section '$1' of $manual has no $2 block"
}

# Runs the commands of a section of the manual, in this shell.
run_documented() {
  local commands
  commands=$(documented "$1" sh)
  eval "$commands"
}

# Prints the first value of a field in /proc/PID/status.
status_field() { awk -v name="$2:" '$1 == name { print $2 }' "/proc/$1/status"; }

# Succeeds if a decoder of the node with this PID has exactly one seccomp filter more than the node.
has_confined_decoder() {
  local expected=$(($(status_field "$1" Seccomp_filters) + 1))
  local decoder
  for decoder in $(pgrep --parent "$1"); do
    grep -qsx "Seccomp_filters:.$expected" "/proc/$decoder/status" && return
  done
  return 1
}

# Checks that a node has started with its whole sandbox, and may open enough files: check_start_log
# TEXT.
check_start_log() {
  grep -q 'node started' <<<"$1" || fail "the log does not have the node's start"
  ! grep -E 'sandbox of the image decoders lacks|may open only' <<<"$1" || fail "the node warns"
}

# Checks the sandbox of a running decoder: check_sandbox ADDRESS PID.
check_sandbox() {
  local address=$1
  local node=$2
  local deadline=$((SECONDS + AWAIT_S))
  local request
  # A decoder lives only during its request, so it may take several requests to observe one.
  while [ $SECONDS -lt $deadline ]; do
    curl -fsS --noproxy '*' -o /dev/null -F "cover=@$photo" "http://$address/api/v1/capacity" &
    request=$!
    while kill -0 $request 2>/dev/null; do
      has_confined_decoder "$node" || continue
      wait $request || fail "the confined decoder did not decode $photo"
      echo "seccomp filters: $(status_field "$node" Seccomp_filters) in the node, one more in its decoder"
      return
    done
    wait $request || fail "$address did not decode $photo"
  done
  fail "no decoder of $address had a seccomp filter of its own"
}

# Marks a copy of the photo for a recipient, as RECIPIENT/photo.RECIPIENT.webp. WebP, like HEIC, is
# decoded in the sandbox. Further arguments go to the command.
mark_copy() {
  mkdir "$1"
  stegcluster mark "$photo" --for "$1" --format webp --out "$1" "${@:2}" || fail "mark failed for $1"
}

# Checks that the copy of `mark_copy` is traced to its recipient.
trace_copy() {
  local verdict
  # One more byte changes the digest, so only the watermark can name the recipient.
  { cat "$1/photo.$1.webp"; echo; } >"$1/leak.webp"
  verdict=$(stegcluster trace "$1/leak.webp" "${@:2}") || fail "trace failed for $1: $verdict"
  grep "has the watermark of the copy made for $1\$" <<<"$verdict" || fail "trace did not name $1: $verdict"
}
