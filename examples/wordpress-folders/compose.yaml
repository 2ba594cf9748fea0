# WordPress with MariaDB, with relative paths instead of named volumes. Set DOMAIN, PASSWORD and ROOT_PASSWORD in .env.
# Open the site right after `cloudless up`, because its first visitor chooses the admin account.
services:
  wordpress:
    image: wordpress:6
    restart: unless-stopped
    depends_on: [db]
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_NAME: blog
      WORDPRESS_DB_USER: blog
      WORDPRESS_DB_PASSWORD: ${PASSWORD:?}
    volumes:
      - ./html:/var/www/html
      - ./site.conf:/etc/apache2/conf-enabled/site.conf
    x-cloudless:
      ingress: [{host: "${DOMAIN:?}", port: 80}]
  db:
    image: mariadb:10.11
    restart: unless-stopped
    environment:
      MARIADB_DATABASE: blog
      MARIADB_USER: blog
      MARIADB_PASSWORD: ${PASSWORD:?}
      MARIADB_ROOT_PASSWORD: ${ROOT_PASSWORD:?}
    volumes: ["./db:/var/lib/mysql"]
