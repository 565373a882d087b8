#!/bin/sh
# Installs missing build tools: a C++ compiler, libclang, make and Rust.
#
#   packaging/scripts/setup.sh [GROUP]...
#
# `demo`: also curl and jpegtran, which send and crop an image in `make demo` and in the README.
# `static`: also the static C and C++ libraries for `make static`.
# `alerts`: also promtool, which tests the alert rules.
# `python`: also Python with venv, into which `make check` installs ruff.
# `jq`: also jq, which the examples in the help and in the docs use.
# `namespaces`: also iproute2, pkill, curl and openssl, for the tests with several machines on Linux.
# `wrk`: also wrk, a load generator that is not ours.
# `strace`: also strace, with which tests kill a migration at each step. Only on Linux.
# `lints`: also git, clippy, rustfmt, ShellCheck, and npm, which gets the linter for JavaScript.
# `containers`: also podman, Compose and debootstrap, to test the image and the package. Needs apt.
# `kubernetes`: also containerd, etcd and what else Kubernetes needs for its test. Needs apt.
# `cross-compiler`: also the C and C++ compilers for arm64 Linux. Needs apt.
# `emulator`: also qemu-user, which runs the binary for arm64. Needs apt.
# `browser`: also Chromium and nginx for the dashboard's tests, and with apt, WebKit and Xvfb for
# the reader's. If that fails, the script still succeeds, and the tests are skipped. They also need
# Node.js 26, which is newer than that of the distributions.
# `firefox`: also Firefox, for the reader's tests.
# `cargo-deny`, `cargo-nextest`, `cargo-fuzz`, `cargo-deb`, `cargo-cyclonedx`: also that tool.
#
# If everything is there already, the script changes nothing and does not use the network. It
# installs with apt (Debian, Ubuntu), dnf (Fedora) and Homebrew (macOS). Elsewhere it names the
# packages.
set -eu

project=$(cd "$(dirname "$0")/../.." && pwd)
known_groups="demo static browser firefox alerts python jq namespaces containers kubernetes cross-compiler emulator wrk strace lints"
# A newer version of a tool may need a newer Rust than ours.
cargo_tools="cargo-deny@0.22.3 cargo-nextest@0.9.155 cargo-fuzz@0.13.2 cargo-deb@3.8.0 cargo-cyclonedx@0.5.10"
for tool in $cargo_tools; do known_groups="$known_groups ${tool%@*}"; done
wanted_groups="$*"

# Succeeds if the list of words $1 has the word $2.
contains() {
  case " $1 " in
    *" $2 "*) return 0 ;;
    *) return 1 ;;
  esac
}

wants() { contains "$wanted_groups" "$1"; }

for argument in "$@"; do
  if ! contains "$known_groups" "$argument"; then
    echo "usage: packaging/scripts/setup.sh [GROUP]..., where GROUP is one of: $known_groups" >&2
    exit 2
  fi
done

log() { printf 'set-up: %s\n' "$*"; }
fail() { printf 'set-up: %s\n' "$*" >&2; exit 1; }
have() { command -v "$1" >/dev/null 2>&1; }

# rustup installs cargo here. After a new installation, PATH does not contain it yet.
PATH=$PATH:${CARGO_HOME:-${HOME:-/root}/.cargo}/bin
# Some systems keep `ip` outside of a user's PATH.
PATH=$PATH:/usr/sbin

# --- detection -----------------------------------------------------------

have_compiler() { have c++ && { have cc || have gcc; }; }

# bindgen loads libclang at build time, and needs clang's own headers too.
have_libclang() {
  [ -z "${LIBCLANG_PATH:-}" ] || return 0
  for dir in /usr/lib/llvm*/lib /usr/lib64 /usr/lib64/llvm*/lib /usr/lib /usr/lib/*-linux-gnu \
    /usr/local/lib /Library/Developer/CommandLineTools/usr/lib \
    /Applications/Xcode.app/Contents/Developer/Toolchains/XcodeDefault.xctoolchain/usr/lib \
    /opt/homebrew/opt/llvm/lib /usr/local/opt/llvm/lib; do
    for library in "$dir"/libclang.so "$dir"/libclang.so.* "$dir"/libclang-*.so* \
      "$dir"/libclang.dylib; do
      if [ -e "$library" ] && have_clang_headers; then return 0; fi
    done
  done
  return 1
}

have_clang_headers() {
  for header in /usr/lib/llvm*/lib/clang/*/include/stddef.h /usr/lib/clang/*/include/stddef.h \
    /usr/lib64/clang/*/include/stddef.h /Library/Developer/CommandLineTools/usr/lib/clang/*/include/stddef.h \
    /Applications/Xcode.app/Contents/Developer/Toolchains/XcodeDefault.xctoolchain/usr/lib/clang/*/include/stddef.h \
    /opt/homebrew/opt/llvm/lib/clang/*/include/stddef.h /usr/local/opt/llvm/lib/clang/*/include/stddef.h; do
    [ ! -e "$header" ] || return 0
  done
  return 1
}

have_static_libraries() {
  for library in libc.a libstdc++.a; do
    # If the library is missing, the compiler prints only its name.
    case $(c++ -print-file-name="$library" 2>/dev/null) in
      */*) ;;
      *) return 1 ;;
    esac
  done
}

have_chromium() {
  [ -z "${CHROMIUM:-}" ] || return 0
  for name in chromium chromium-browser google-chrome-stable google-chrome; do
    ! have "$name" || return 0
  done
  return 1
}

have_firefox() { [ -n "${FIREFOX:-}" ] || have firefox || have firefox-esr; }

have_python() { python3 -c 'import ensurepip, venv' 2>/dev/null; }

have_nginx() { have nginx || [ -x /usr/sbin/nginx ]; }

# Debian installs the programs that only root needs outside of a user's PATH.
have_containers() (
  PATH=$PATH:/usr/sbin:/usr/lib/podman
  for tool in podman runc netavark aardvark-dns iptables ip docker-compose debootstrap curl jq pgrep; do
    have $tool || return 1
  done
)

have_kubernetes() (
  PATH=$PATH:/usr/sbin:/usr/lib/cni
  for tool in containerd runc host-local iptables ip dnsmasq etcd busybox curl jq openssl; do
    have $tool || return 1
  done
)

# Only apt has a known package for it.
lacks_webkit() { have apt-get && ! { have WebKitWebDriver && have Xvfb; }; }

# Debian has Chromium also without its user interface. That opens a page in a third of the CPU time.
lacks_headless_shell() {
  ! have chromium-headless-shell && apt-cache show chromium-headless-shell >/dev/null 2>&1
}

have_browser() { have_nginx && have_chromium && ! lacks_headless_shell && ! lacks_webkit; }

rust_wanted=$(sed -n 's/^rust-version *= *"\(.*\)"/\1/p' "$project/Cargo.toml")

have_rust() { "$project/packaging/scripts/with-rust.sh" --check; }

# --- installing ----------------------------------------------------------

as_root() {
  if [ "$(id -u)" = 0 ]; then
    "$@"
  elif have sudo; then
    sudo "$@"
  else
    log "this user is not root, and there is no sudo"
    return 1
  fi
}

manager=""
find_manager() {
  for manager in apt-get dnf brew; do
    ! have "$manager" || return 0
  done
  for manager in pacman zypper apk; do
    ! have "$manager" || give_up "$@"
  done
  manager=apt-get
  fail "found no known package manager; install what Debian calls$(packages "$@"), and then run make again"
}

# Fails with the command that installs these missing tools.
give_up() {
  names=$(packages "$@") || exit 1
  case $manager in
    apt-get) command="apt-get update; apt-get install" ;;
    pacman) command="pacman -S --needed" ;;
    apk) command="apk add" ;;
    brew) fail "run this, and then make again: brew install$names" ;;
    *) command="$manager install" ;;
  esac
  fail "run this as root, and then make again: $command$names"
}

updated=no
install_packages() {
  [ -n "$manager" ] || find_manager "$@"
  case $manager in
    apt-get)
      if [ $updated = no ]; then
        log "apt-get update"
        # One dead source fails the update, but the others may have all that we need.
        as_root apt-get update -q || log "apt-get update failed; trying to install all the same"
        updated=yes
      fi
      log "apt-get install $*"
      as_root env DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "$@"
      ;;
    dnf)
      log "dnf install $*"
      as_root dnf install -y "$@"
      ;;
    brew)
      log "brew install $*"
      brew install "$@"
      ;;
  esac
}

# Prints the name of the package for a missing tool.
package() {
  case $manager.$1 in
    apt-get.compiler) echo build-essential ;;
    apt-get.libclang) echo clang libclang-dev ;;
    apt-get.static_libraries) echo libc6-dev build-essential ;;
    apt-get.jpegtran) echo libjpeg-turbo-progs ;;
    dnf.jpegtran) echo libjpeg-turbo-utils ;;
    brew.jpegtran) echo jpeg-turbo ;;
    dnf.ip) echo iproute ;;
    dnf.pkill) echo procps-ng ;;
    dnf.shellcheck) echo ShellCheck ;;
    apt-get.firefox) echo firefox-esr ;;
    apt-get.python3) echo python3 python3-venv ;;
    apt-get.containers)
      echo podman runc netavark aardvark-dns iptables iproute2 docker-compose debootstrap curl jq procps
      ;;
    apt-get.kubernetes)
      echo containerd runc containernetworking-plugins iptables iproute2 dnsmasq-base etcd-server busybox-static curl jq openssl
      ;;
    apt-get.cross_compiler) echo g++-aarch64-linux-gnu ;;
    apt-get.emulator) echo qemu-user-static ;;
    *.containers | *.kubernetes) fail "the tests in containers need Debian or Ubuntu" ;;
    *.cross_compiler | *.emulator) fail "a build for another processor needs Debian or Ubuntu" ;;
    dnf.compiler) echo gcc gcc-c++ ;;
    dnf.libclang) echo clang clang-devel ;;
    dnf.static_libraries) echo glibc-static libstdc++-static ;;
    brew.compiler) fail "run xcode-select --install once, then this again" ;;
    brew.libclang) echo llvm ;;
    brew.static_libraries) fail "the static binary is for Linux; build it there" ;;
    pacman.compiler) echo base-devel ;;
    pacman.libclang) echo clang ;;
    pacman.jpegtran) echo libjpeg-turbo ;;
    pacman.static_libraries) echo glibc gcc ;;
    pacman.python3) echo python ;;
    pacman.cargo) echo rust ;;
    zypper.compiler) echo gcc gcc-c++ ;;
    zypper.libclang) echo clang clang-devel ;;
    zypper.jpegtran) echo libjpeg-turbo ;;
    zypper.static_libraries) echo glibc-devel-static libstdc++-devel ;;
    apk.compiler) echo build-base linux-headers ;;
    apk.libclang) echo clang clang-dev ;;
    apk.jpegtran) echo libjpeg-turbo-utils ;;
    apk.static_libraries) echo musl-dev libstdc++-dev ;;
    *.ip) echo iproute2 ;;
    *.pkill) echo procps ;;
    *) echo "$1" ;;
  esac
}

# Prints the packages for several missing tools, each after a space.
packages() {
  for tool in "$@"; do
    names=$(package "$tool") || exit 1
    printf ' %s' "$names"
  done
}

# Never asks for a password. Where `timeout` exists, each command may take at most ten minutes.
install_browser() {
  wanted=""
  have_nginx || wanted="$wanted nginx"
  have_chromium || wanted="$wanted chromium"
  ! lacks_headless_shell || wanted="$wanted chromium-headless-shell"
  ! lacks_webkit || wanted="$wanted webkit2gtk-driver xvfb"
  # shellcheck disable=SC2086 # a list of words, here and below
  find_manager $wanted
  root=""
  [ "$(id -u)" = 0 ] || root="sudo -n"
  limit=""
  ! have timeout || limit="timeout 600"
  case $manager in
    apt-get)
      once="-q -o Acquire::Retries=1 -o Acquire::http::Timeout=20 -o Acquire::https::Timeout=20"
      # shellcheck disable=SC2086 # lists of words
      [ $updated = yes ] || $root $limit apt-get $once update || true
      # shellcheck disable=SC2086
      $root $limit env DEBIAN_FRONTEND=noninteractive apt-get $once install -y \
        --no-install-recommends $wanted
      ;;
    dnf) $root $limit dnf install -y $wanted ;;
    brew) $limit brew install nginx ;;
  esac
}

install_rust() {
  if have rustup; then
    log "rustup: Rust $rust_wanted, beside your default toolchain"
    rustup toolchain install "$rust_wanted" --no-self-update --profile minimal --component clippy --component rustfmt
    return
  fi
  installer=$(mktemp)
  log "Rust $rust_wanted or newer from https://sh.rustup.rs into ${CARGO_HOME:-$HOME/.cargo}"
  if curl --proto '=https' --tlsv1.2 --retry 3 -sSf https://sh.rustup.rs -o "$installer"; then
    sh "$installer" -y --no-modify-path --profile minimal --component clippy --component rustfmt
    rm -f "$installer"
    return
  fi
  rm -f "$installer"
  log "https://sh.rustup.rs cannot be reached; trying the system's packages"
  [ -n "$manager" ] || find_manager cargo
  case $manager in
    apt-get) install_packages cargo rustc rustfmt rust-clippy ;;
    dnf) install_packages cargo rust rustfmt clippy ;;
    brew) install_packages rust ;;
  esac
}

# --- main ----------------------------------------------------------------

missing=""
need() { for tool in "$@"; do have "$tool" || missing="$missing $tool"; done; }

have_compiler || missing="$missing compiler"
have_libclang || missing="$missing libclang"
need make
! wants demo || need jpegtran curl
! wants static || have_static_libraries || missing="$missing static_libraries"
! wants jq || need jq
! wants firefox || have_firefox || missing="$missing firefox"
! wants python || have_python || missing="$missing python3"
if [ "$(uname)" = Linux ]; then
  ! wants namespaces || need ip pkill curl openssl
  ! wants strace || need strace
fi
! wants wrk || need wrk
! wants lints || need git shellcheck npm
! wants containers || have_containers || missing="$missing containers"
! wants kubernetes || have_kubernetes || missing="$missing kubernetes"
! wants cross-compiler || have aarch64-linux-gnu-g++ || missing="$missing cross_compiler"
! wants emulator || have qemu-aarch64-static || missing="$missing emulator"
have_rust || have rustup || have curl || missing="$missing curl ca-certificates"

if [ -n "$missing" ]; then
  log "missing:$missing"
  # shellcheck disable=SC2086 # a list of words
  find_manager $missing
  # shellcheck disable=SC2086
  wanted=$(packages $missing)
  # shellcheck disable=SC2086
  install_packages $wanted || give_up $missing
fi

if wants browser && ! have_browser; then
  log "the browser tests need Chromium, WebKit and nginx"
  (install_browser) || log "no browser; the browser tests will be skipped"
fi

if wants alerts && ! have promtool; then
  # Older distributions have promtool only in the server's package.
  (install_packages promtool || install_packages prometheus) || log "no promtool"
fi

if ! have_rust; then
  advice="install Rust $rust_wanted or newer from https://rustup.rs, and then run make again"
  install_rust || fail "could not install Rust; $advice"
  have_rust || fail "found only: $(rustc --version 2>&1); $advice"
  log "make finds this Rust by itself. If your shell does not, write: packaging/scripts/with-rust.sh cargo ..."
fi

# Some installations, such as Rust's container image, have only the compiler and Cargo.
with_rust=$project/packaging/scripts/with-rust.sh
if wants lints && ! { "$with_rust" cargo fmt --version && "$with_rust" cargo clippy --version; } >/dev/null 2>&1; then
  "$with_rust" rustup component add clippy rustfmt || fail "install clippy and rustfmt for your Rust"
fi

have_compiler || fail "there is still no C++ compiler; put one on the PATH as c++, and a C compiler as cc"
have_libclang || fail "there is still no libclang; set LIBCLANG_PATH to its directory if it is somewhere unusual"

for tool in $cargo_tools; do
  if wants "${tool%@*}" && ! have "${tool%@*}"; then
    missing="$missing $tool"
    # These tools do little work, so optimising them would cost more time than it saves.
    CARGO_PROFILE_RELEASE_OPT_LEVEL=0 RUSTFLAGS='' \
      CARGO_TARGET_DIR=${XDG_CACHE_HOME:-${HOME:-/root}/.cache}/stegcluster/tools \
      "$with_rust" cargo install --locked "$tool"
  fi
done

[ -n "$missing" ] || log "nothing is missing"
