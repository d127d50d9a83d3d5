# Sourced by the scripts that assemble images for GOARCH.

# pack NAME CONFIG: makes NAME.tar from the directory NAME.
pack() {
	tar -C "$1" -cf layer.tar .
	printf '{"architecture":"%s","os":"linux","config":%s,"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
		"$GOARCH" "$2" "$(sha256sum <layer.tar | cut -d' ' -f1)" >config.json
	echo '[{"Config":"config.json","Layers":["layer.tar"]}]' >manifest.json
	tar -cf "$1.tar" manifest.json config.json layer.tar
	rm -r "$1" manifest.json config.json layer.tar
}
