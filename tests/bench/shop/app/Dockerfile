FROM shop-base:1
ENV PATH=/usr/local/bin:/usr/bin:/bin PYTHONUNBUFFERED=1
WORKDIR /app
COPY . .
EXPOSE 8000
CMD ["python3", "shop.py", "web"]
