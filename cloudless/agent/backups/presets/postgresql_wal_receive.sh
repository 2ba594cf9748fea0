# Receive the log into $WAL until the connection ends. The argument is the stream's ID.
# --synchronous only flushes promptly. The timeout keeps a stalled receiver from delaying the server's shutdown.
exec pg_receivewal --directory="$WAL" --no-loop --no-password --synchronous \
  --dbname="user=cloudless_wal application_name=cloudless-$1 options=-cwal_sender_timeout=5s"
