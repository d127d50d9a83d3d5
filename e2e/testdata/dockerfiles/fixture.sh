# Makes the base images (NAME.tar) and the downloads of all cases. It follows pack-image.sh.

mkdir -p base/bin base/etc base/home/app base/root base/tmp base/usr/lib base/var base/data/sub
cp "$(command -v busybox)" busybox
cp busybox base/bin/
for applet in sh awk cat chmod chown cp cut echo env false find grep hostname id ln ls mkdir mkfifo mknod mv \
	pwd readlink rm rmdir sed sort stat test touch tr true wc; do
	ln -s busybox base/bin/$applet
done
# Each builder adds some variables of its own to a step.
printf '%s\n' '#!/bin/sh' 'env | grep -vE "^(CLUSTER_TASK_ID|OTEL_.*|TRACEPARENT|SHLVL)=" | sort' >base/bin/variables
chmod +x base/bin/variables
printf '%s\n' root:x:0:0::/root:/bin/sh app:x:1000:1001::/home/app:/bin/sh >base/etc/passwd
printf '%s\n' root:x:0: staff:x:50:app app:x:1001: >base/etc/group
echo one >base/data/one
echo two >base/data/sub/two
echo linked >base/data/link-a
ln base/data/link-a base/data/link-b
ln -s usr/lib base/lib
chown 1000:1001 base/home/app
chmod 1777 base/tmp
chmod 700 base/root
find base -exec touch -h -d @1000000000 {} +

cp -a base configured
pack configured '{"User":"app","WorkingDir":"/home/app","Env":["PATH=/bin","INHERITED=base","REPLACED=base"],
	"Entrypoint":["/bin/echo"],"Cmd":["base"],"Labels":{"kept":"base","replaced":"base"},"ExposedPorts":{"80/tcp":{}},
	"Volumes":{"/data":{}},"StopSignal":"SIGQUIT","Shell":["/bin/sh","-ec"],"Healthcheck":{"Test":["CMD","true"],"Retries":7}}'
cp -a base triggers
pack triggers '{"OnBuild":["ARG WHO=trigger","COPY file /from-trigger","RUN echo $WHO >/ran","ENV TRIGGERED=yes"]}'
pack base '{"Cmd":["sh"]}'

mkdir -p downloads/dir packed/inner
echo downloaded >downloads/file.txt
echo nested >downloads/dir/nested.txt
echo index >downloads/index.html
echo packed >packed/inner/file
tar -C packed --mtime=@1100000000 -czf downloads/archive.tar.gz inner
