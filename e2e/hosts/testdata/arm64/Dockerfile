FROM scratch
COPY busybox /bin/busybox
RUN ["/bin/busybox", "--install", "-s", "/bin"]
COPY probe.sh /
CMD ["sh", "/probe.sh"]
