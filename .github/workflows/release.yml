# Publishes the release of a tag, once all test tiers and govulncheck have passed on it.
# The secret RELEASE_KEY of the environment "release" is the signing key: see CONTRIBUTING.md.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  publish:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    environment: release
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version: 1.27.x
          check-latest: true
          cache: false # a release is built from source alone
      # The build runs third-party tools, so it gets only the public key.
      - name: Derive the public key
        env:
          KEY: ${{ secrets.RELEASE_KEY }}
        run: |
          [ -n "$KEY" ] || { echo "The secret RELEASE_KEY is not set: see CONTRIBUTING.md"; exit 1; }
          printf '%s\n' "$KEY" | openssl pkey -pubout -out "$RUNNER_TEMP/public.pem"
      - name: Build
        run: make release VERSION="$GITHUB_REF_NAME" RELEASE_KEY="$RUNNER_TEMP/public.pem"
      - name: Sign
        env:
          KEY: ${{ secrets.RELEASE_KEY }}
        working-directory: dist
        run: |
          openssl dgst -sha256 -sign <(printf '%s\n' "$KEY") -out SHA256SUMS.sig SHA256SUMS
          openssl dgst -sha256 -verify release-key.pem -signature SHA256SUMS.sig SHA256SUMS
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --prerelease=${{ contains(github.ref_name, '-') }} \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
