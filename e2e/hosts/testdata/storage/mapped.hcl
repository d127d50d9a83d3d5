# Counts in a mapped file, once more before a backup and when it stops. /root/counts gets every value.
job "mapped" {
  group "mapped" {
    volume "data" {
      type   = "host"
      source = "mapped"
    }
    task "mapped" {
      driver       = "raw_exec"
      kill_timeout = "30s"
      config {
        command = "python3"
        args = ["-c", <<-END
          import mmap, os
          from signal import *
          signals = {SIGUSR1, SIGINT, SIGTERM}
          pthread_sigmask(SIG_BLOCK, signals)
          print(os.getpid(), file=open("/root/pid", "w"), flush=True)
          file = os.open("local/data/count", os.O_RDWR | os.O_CREAT)
          os.ftruncate(file, 1)
          page = mmap.mmap(file, 1)
          def count():
              page[0] += 1
              print(page[0], file=open("/root/counts", "a"), flush=True)
          count()
          while sigwait(signals) == SIGUSR1:
              count()
          count()
          page.flush()
        END
        ]
      }
      action "before-backup" {
        command = "sh"
        args    = ["-c", "cd /root; cp counts before; kill -USR1 $(cat pid); while cmp -s counts before; do sleep 0.1; done"]
      }
      volume_mount {
        volume      = "data"
        destination = "local/data"
      }
      resources { memory = 64 }
    }
  }
}
