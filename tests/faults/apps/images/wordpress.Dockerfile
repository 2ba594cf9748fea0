FROM stage-base
RUN install-packages wordpress wordpress-theme-twentytwentythree php-xml mariadb-client-core \
 && rm -f /usr/share/wordpress/.htaccess /var/www/html/index.html && cp -rL /usr/share/wordpress /usr/src/ \
 && rm -rf /usr/share/wordpress /usr/bin/mariadb* && ln -sf /dev/stderr /var/log/apache2/error.log
COPY wp-config.php /usr/src/wordpress/
COPY wordpress.sh /usr/local/bin/docker-entrypoint.sh
WORKDIR /var/www/html
VOLUME /var/www/html
EXPOSE 80
STOPSIGNAL SIGWINCH
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["apache2", "-DFOREGROUND"]
