#!/usr/bin/env bash
# Runs the dashboard's tests in a real browser: tests/e2e/browser/run.sh BINARY
# With a second argument, the reader's HTML file, it tests that instead. This also needs Firefox (or
# FIREFOX=/path/to/it), WebKitWebDriver and Xvfb. With `quick` as the third, it runs only the
# faster tests in WebKit, which need neither Firefox nor a binary that contains the reader.
#
# Needs Node 26 or newer with npm, nginx, Python 3, and Chromium (or CHROMIUM=/path/to/it). The
# first run also needs the network, to download the packages in package-lock.json. If something
# is missing, the tests are skipped.
set -eu

absolute() { echo "$(cd "$(dirname "$1")" && pwd)/$(basename "$1")"; }
binary=$(absolute "$1")
reader=${2:+$(absolute "$2")}
cd "$(dirname "$0")"

. ../../skip.sh

have() { command -v "$1" >/dev/null 2>&1; }

[ -x "$binary" ] || { echo "browser tests: there is no $binary; cargo build builds it" >&2; exit 1; }
have node || skip e2e/browser 'There is no node; install Node 26 or newer from https://nodejs.org.'
[ "$(node -p 'process.versions.node.split(".")[0]')" -ge 26 ] || skip e2e/browser "Node 26 or newer is needed, this is $(node --version)."

chromium=${CHROMIUM:-}
for name in chromium-headless-shell chromium chromium-browser google-chrome-stable google-chrome; do
  [ -n "$chromium" ] || chromium=$(command -v "$name" || true)
done
[ -n "$chromium" ] || skip e2e/browser 'There is no Chromium; set CHROMIUM=/path/to/it.'

PATH=$PATH:/usr/sbin
have nginx || skip e2e/browser 'There is no nginx (Debian: apt-get install nginx).'
have python3 || skip e2e/browser 'There is no python3 (Debian: apt-get install python3).'

# npm ci writes this file last.
if [ ! node_modules/.package-lock.json -nt package-lock.json ]; then
  have npm || skip e2e/browser 'There is no npm.'
  limit=''
  ! have timeout || limit='timeout 180'
  $limit npm ci --no-audit --no-fund --ignore-scripts --loglevel=error \
    || skip e2e/browser 'npm ci did not get its packages; the line above says why.'
  touch node_modules/.package-lock.json
fi

echo "browser tests: $("$chromium" --version 2>/dev/null), Node $(node --version), $binary"
home=$(mktemp -d)
trap 'rm -rf "$home"' EXIT
# A version manager's `node` is a script that needs the caller's environment, so ask for the real one.
node_test=("$(node -p process.execPath)" --test --test-reporter=spec)
known_environment=(../../../packaging/scripts/with-known-environment.sh
  "HOME=$home" "STEGCLUSTER=$binary" "CHROMIUM=$chromium")
if [ -z "$reader" ]; then
  "${known_environment[@]}" "${node_test[@]}" dashboard.test.mjs
  "${known_environment[@]}" "${node_test[@]}" photographer.test.mjs
  # The simulated laptops need a network of their own. A user without that privilege becomes root of
  # a user namespace.
  have ip || skip e2e/browser/laptops 'There is no ip (Debian: apt-get install iproute2).'
  for namespaces in -mn -rmn; do
    if unshare "$namespaces" mount -t tmpfs none /run 2>/dev/null; then
      unshare "$namespaces" sh -c 'mount -t tmpfs none /run && exec "$@"' sh \
        "${known_environment[@]}" "${node_test[@]}" laptops.test.mjs
      exit
    fi
  done
  skip e2e/browser/laptops 'This user may not create network namespaces.'
fi

{ have WebKitWebDriver && have Xvfb; } || skip e2e/browser/reader 'There is no WebKit (Debian: apt-get install webkit2gtk-driver xvfb).'
firefox=${FIREFOX:-$(command -v firefox || command -v firefox-esr || true)}
if [ "${3:-}" = quick ]; then
  node_test+=('--test-name-pattern=^WebKit' '--test-skip-pattern=^slow:')
elif [ -z "$firefox" ]; then
  skip e2e/browser 'There is no Firefox (Debian: apt-get install firefox-esr).'
fi
"${known_environment[@]}" "READER=$reader" "FIREFOX=$firefox" "${node_test[@]}" reader.test.mjs
